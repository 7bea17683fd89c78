// The retained messages, and the action that clears them.

import { Refusal, ask, link } from './api.js'
import { confirm } from './dialogs.js'
import { h } from './dom.js'
import { bytes, counted, quoted, time } from './format.js'
import { List } from './list.js'
import { OpenedPayload } from './opened.js'
import { act, actionButton } from './parts.js'
import { preview } from './payload.js'

/** The gateway clears nothing if more match than were counted. @param {string} filter */
async function clear(filter) {
	const { count } = await ask('act/clear', { filter })
	const content = h(
		'p',
		'Every retained message that matches ',
		h('code', filter),
		' is deleted, and its subscribers get an empty message.'
	)
	/** @param {unknown} error @returns {never} */
	function offerRecount(error) {
		if (error instanceof Refusal && error.status === 409) error.remedy = ['Count again', () => clear(filter)]
		throw error
	}
	confirm(`Clear ${counted(count, 'retained message')}?`, content, 'Clear', async () => {
		const { cleared } = await ask('act/clear', { filter, count }).catch(offerRecount)
		return `${counted(cleared, 'retained message')} cleared.`
	})
}

/** @returns {string} */
const typedFilter = () => list.filter.trim() || '#'

/** This list takes only MQTT filters, because Clear deletes what it shows. */
function tools() {
	const words = typedFilter()
	if (list.page?.total) return actionButton('Clear these…', () => act(() => clear(words)), true)
	return !/[#+]/.test(words) && h('a', { href: link('messages', { words }) }, `Find topics with “${words}”`)
}

/** @type {{ key: string, payload: OpenedPayload } | null} */
let opened = null

/** @param {Rows['messages/retained']} one */
function details({ topic, stored_ms, payload_begins, payload_bytes }) {
	const key = `${stored_ms} ${topic}`
	if (opened?.key !== key)
		opened = { key, payload: new OpenedPayload({ retained: topic }, topic, payload_begins, payload_bytes ?? 0) }
	return [
		h(
			'div.buttons',
			{ key: 'actions' },
			h('a.button', { href: link('messages', { mqtt: topic }) }, 'Watch this topic'),
			actionButton('Clear…', () => act(() => clear(topic)), true)
		),
		opened.payload.view()
	]
}

/** @type {List<'messages/retained'>} */
const list = new List('messages/retained', {
	noun: 'retained messages',
	none: 'A message that is published with the retain flag stays here until it is replaced or cleared.',
	placeholder: 'MQTT filter, such as plant/#',
	key: one => one.topic,
	command: () => `edge-broker retained ${quoted(typedFilter())}`,
	tools,
	details,
	columns: [
		['Topic', one => one.topic, 'name half'],
		['Payload', one => one.payload_bytes !== null && preview(one.payload_begins, one.payload_bytes), 'value half'],
		['Size', one => bytes(one.payload_bytes ?? 0), 'number wide'],
		['Stored', one => one.stored_ms !== null && time(one.stored_ms), 'number wide']
	]
})

/** @type {Part} */
export default {
	load: () => list.load(),
	command: () => list.command(),
	view() {
		if (!list.open) opened = null
		return list.view()
	}
}
