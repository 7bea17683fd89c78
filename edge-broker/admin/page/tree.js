// The tree of MQTT topics with their last values. Typed words narrow it to the topics that have them in their name
// or in the names of their fields.

import { link, shared, since } from './api.js'
import { h } from './dom.js'
import { age, count, counted, stamp } from './format.js'
import { pager } from './list.js'
import { button, empty, icon } from './parts.js'
import { preview } from './payload.js'
import { Source } from './present.js'
import { narrow as narrowScreen } from './table.js'
import { UNSTORED } from './watch.js'

const source = new Source('messages/tree')
const open = new Set()
let skip = 0
let words = ''
let isNarrowing = false

export async function load() {
	await source.load({ open: [...open], skip, words })
	shared.draw()
}

/** Sends one request at a time, because the gateway runs only two searches. @param {string} typed */
export async function narrow(typed) {
	if (typed === words) return
	words = typed
	skip = 0
	if (isNarrowing) return
	isNarrowing = true
	let sent
	while (sent !== words) {
		sent = words
		await load()
	}
	isNarrowing = false
}

/** On a narrow screen, the list is below the tree. */
function revealList() {
	if (narrowScreen.matches) document.querySelector('.results')?.scrollIntoView()
}

/** @param {string} text */
const unstored = text => h('span.tag.warn', { title: UNSTORED }, text)

/** @param {string} filter */
const route = filter =>
	h('li', { key: filter }, h('a', { href: link('messages', { mqtt: filter }) }, h('span.level', filter), unstored('not stored')))

/** @param {Branch} branch */
function row({ path, depth, below, last }) {
	const name = path.split('/').slice(depth).join('/')
	const [isOpen, filter] = [open.has(path), below ? `${path}/#` : path]
	const onclick = () => (open.delete(path) || open.add(path), load())
	const opener = below
		? h(
				'button.opener',
				{ type: 'button', 'aria-expanded': isOpen, 'aria-label': `Topics below ${path}`, onclick },
				icon('chevron')
			)
		: !words && h('span.opener')
	const props = {
		href: link('messages', { mqtt: filter }),
		'aria-current': filter === shared.fragment.query.get('mqtt'),
		onclick: () => (below && !isOpen ? onclick() : revealList())
	}
	const value =
		last &&
		h(
			'span.last',
			{ class: last.skipped_bytes > 0 && 'of-field' },
			h('span.value', { class: last.unstored && 'muted' }, preview(last.value, last.value_bytes, last.skipped_bytes)),
			last.unstored ? unstored('newer not stored') : last.retained && h('span.tag', 'retained'),
			h('time.muted', { title: stamp(last.timestamp_ms) }, age(since(last.timestamp_ms)))
		)
	return h(
		'li',
		{ key: path },
		Array(Math.min(depth, 9)).fill(h('span.indent')),
		opener,
		h('a', props, h('span.level', name || '(empty)'), below > 0 && h('span.muted', count(below)), value)
	)
}

/** @param {() => void} showAll */
export function view(showAll) {
	const go = (/** @type {number} */ to) => ((skip = to), load())
	const none = words
		? empty('No topic matches')
		: empty('No topics yet', 'Topics that you may read appear here with their last values.')
	const found = source.answer ? counted(source.answer.total, 'topic') : 'Topics'
	const title = words ? `${found} with “${words}”` : 'MQTT topics'
	return h(
		'div.card.tree',
		h('div.toolbar', h('h2', title), words && button('Show all', showAll)),
		source.view(answer => [
			answer.total ? h('ul', answer.items.map(row)) : none,
			pager(answer.total, skip, go),
			answer.unstored.length > 0 && h('ul.routes', { 'aria-label': 'Routes that are not stored' }, answer.unstored.map(route)),
			answer.fields_cut && h('p.note', 'The names of fields were searched in only a part of the topics.'),
			answer.cut && h('p.note', 'Some topics are left out: the tree holds 10 000, with names of up to 256 bytes.')
		])
	)
}
