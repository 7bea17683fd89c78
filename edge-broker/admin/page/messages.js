// The Messages page: the tree of MQTT topics, a search of the log that follows new messages, and retained messages.
// The search is part of the address, so it can be bookmarked.

import { Refusal, ask, link, mayAct, shared, since } from './api.js'
import { h, isSelected, submitted } from './dom.js'
import { age, bytes, count, counted, quoted, stamp, time } from './format.js'
import { List, Source, pager } from './list.js'
import { act, badge, button, confirm, empty, facts, field, icon, loading, problem, tabbed } from './parts.js'
import { oneLine, payload, preview, size } from './payload.js'
import { PayloadChart } from './series.js'

const ROWS_FOLLOWED = 100
const ROWS_MAX = 1000

/** @param {Message} one */
const positionOf = one => `${one.topic}[${one.partition}]@${one.offset}`

/** @param {string} name */
const asked = name => shared.fragment.query.get(name) ?? ''

/** One search, with the messages that it has found. */
class Search {
	/** @type {Message[]} */
	rows = []
	/** The answer that reaches furthest back. @type {Found<Message> | null} */
	oldest = null
	/** @type {Offsets | undefined} */
	after
	/** @type {Refusal | null} */
	refusal = null
	/** @type {string | null} */
	open = null
	isPaused = false
	isBusy = false
	hasGap = false

	constructor() {
		const moment = (/** @type {string} */ name) => Date.parse(asked(name)) || undefined
		const [topic, mqtt, key, text] = ['topic', 'mqtt', 'key', 'text'].map(asked)
		this.query = String(shared.fragment.query)
		this.request = { topic, mqtt, key, text, since_ms: moment('since'), until_ms: moment('until') }
	}

	/** New rows would push away what the user is reading. */
	get isHeld() {
		const list = document.querySelector('.found')
		const isRead =
			list && (list.getBoundingClientRect().top < 0 || list.querySelector(':focus-visible') || isSelected(list))
		return Boolean(this.isPaused || this.open || isRead)
	}

	/** @param {Bounds} from */
	async read(from) {
		if (this.isBusy) return null
		this.isBusy = true
		const answer = await ask('messages/search', { ...this.request, ...from }).catch(Refusal.of)
		this.isBusy = false
		this.refusal = answer instanceof Refusal ? answer : null
		return answer instanceof Refusal ? null : answer
	}

	async follow() {
		if (this.refusal?.status === 400 || (this.oldest && (this.isHeld || this.request.until_ms))) return
		const answer = await this.read({ after: this.after })
		if (!answer || (this.oldest && this.isHeld)) return
		this.after = answer.after
		// If more came than one answer holds, the rows from before are not their neighbours.
		if (!this.oldest || answer.items.length === ROWS_FOLLOWED) [this.rows, this.oldest] = [[], answer]
		else this.hasGap ||= !answer.complete
		this.rows.unshift(...answer.items)
		for (const dropped of this.rows.splice(ROWS_FOLLOWED).reverse()) {
			const offsets = (this.oldest.before[dropped.topic] ??= [])
			while (offsets.length < dropped.partition) offsets.push(0)
			offsets[dropped.partition] = dropped.offset + 1
			Object.assign(this.oldest, { complete: false, reached_ms: dropped.timestamp_ms })
		}
	}

	async goBack() {
		this.isPaused = true
		const reading = this.read({ before: this.oldest?.before })
		shared.draw()
		const answer = await reading
		if (answer) [this.rows, this.oldest] = [[...this.rows, ...answer.items].slice(-ROWS_MAX), answer]
		shared.draw()
	}

	/** @param {Message} one */
	async loadWhole(one) {
		Object.assign(
			one,
			await ask('messages/message', { topic: one.topic, partition: one.partition, offset: one.offset })
		)
	}
}

let search = new Search()
/** @type {PayloadChart | null} */
let series = null
const tree = { source: new Source('messages/tree'), open: new Set(), skip: 0 }

async function loadTree(further = false) {
	await tree.source.load({ open: [...tree.open], skip: tree.skip, further })
	shared.draw()
}

async function load() {
	if (search.query !== String(shared.fragment.query)) [search, series] = [new Search(), null]
	await Promise.all([search.follow().then(shared.draw), loadTree()])
	// A long range takes many answers, and the list does not wait for them.
	series?.load()
}

/** @param {Branch} branch */
function treeRow({ path, depth, below, last }) {
	const name = path.split('/').slice(depth).join('/')
	const [isOpen, filter] = [tree.open.has(path), below ? `${path}/#` : path]
	const onclick = () => (tree.open.delete(path) || tree.open.add(path), loadTree())
	const opener = below
		? h(
				'button.opener',
				{ type: 'button', 'aria-expanded': isOpen, 'aria-label': `Topics below ${path}`, onclick },
				icon('chevron')
			)
		: h('span.opener')
	const props = {
		href: link('messages', { mqtt: filter }),
		'aria-current': filter === asked('mqtt'),
		title: last ? `${age(since(last.timestamp_ms))} ago` : undefined,
		onclick: () => below && !isOpen && onclick()
	}
	return h(
		'li',
		{ key: path },
		Array(Math.min(depth, 9)).fill(h('span.indent')),
		opener,
		h(
			'a',
			props,
			h('span.level', name || '(empty)'),
			below > 0 && h('span.muted', count(below)),
			last && h('span.value', preview(last.value, last.value_bytes))
		)
	)
}

function treeView() {
	const go = (/** @type {number} */ skip) => ((tree.skip = skip), loadTree())
	return h(
		'div.card.tree',
		h('div.toolbar', h('h2', 'MQTT topics')),
		tree.source.view(answer => [
			answer.total
				? h('ul', answer.items.map(treeRow))
				: empty('No topics yet', 'Topics that you may read appear here with their last values.'),
			pager(answer.total, tree.skip, go),
			answer.cut && h('p.note', 'Some topics are left out: the tree holds 10 000, with names of up to 256 bytes.'),
			!answer.complete &&
				h(
					'div.pager',
					h('span', answer.reached_ms ? `Heard since ${time(answer.reached_ms)}` : 'Heard lately'),
					button('Look further', () => loadTree(true))
				)
		])
	)
}

/**
 * The form is made anew when a link changes the search, but not when it was sent itself.
 * @type {{ query: string, sent: string | null, key: number }}
 */
const form = { query: '', sent: null, key: 0 }

function searchForm() {
	const query = String(shared.fragment.query)
	if (form.query !== query) Object.assign(form, { query, sent: null, key: form.key + Number(query !== form.sent) })
	/** @param {Event} event */
	function onsubmit(event) {
		const wanted = link('messages', submitted(event))
		form.sent = wanted.split('?')[1] ?? ''
		if (wanted !== location.hash) return (location.hash = wanted)
		search = new Search()
		shared.refresh()
	}
	const input = (/** @type {string} */ title, /** @type {string} */ name, more = {}) =>
		field(title, { name, value: asked(name), ...more })
	const moment = { type: 'datetime-local' }
	const hasMore = ['topic', 'key', 'since', 'until'].some(asked)
	return h(
		'form.search',
		{ key: form.key, role: 'search', onsubmit },
		h(
			'div.fields',
			input('MQTT filter', 'mqtt', { placeholder: 'plant/+/temp' }),
			input('Payload contains', 'text'),
			h('button.button.primary', 'Search')
		),
		h(
			'details',
			{ open: hasMore },
			h('summary', 'Time, topic and key'),
			h(
				'div.fields',
				input('From', 'since', moment),
				input('Until', 'until', moment),
				input('Topic of the log', 'topic'),
				input('Key', 'key')
			)
		)
	)
}

/** @param {Message} one */
function opened(one) {
	/** @param {string} pointer */
	function chart(pointer) {
		series = new PayloadChart(one, pointer, search.request)
		series.draw()
		series.chart.node.parentElement?.scrollIntoView({ block: 'nearest' })
		series.load()
	}
	const headers = one.headers.map(([name, value]) =>
		h('span.chip', h('span.muted', `${oneLine(name)} `), oneLine(value))
	)
	const shown = size(one.value)
	return h(
		'div.opened',
		shown > 0 && one.value && payload(one.value, chart),
		shown < one.value_bytes && h('p.cut', badge('idle', `Cut after ${bytes(shown)} of ${bytes(one.value_bytes)}`)),
		facts([
			['Stored', `${stamp(one.timestamp_ms)} as ${positionOf(one)}, ${bytes(one.value_bytes)}`],
			['Key', oneLine(one.key)],
			[
				'Headers',
				headers.length > 0 && [
					headers,
					one.header_count > headers.length && ` and ${one.header_count - headers.length} more`
				]
			]
		])
	)
}

/** @param {Message} one */
function row(one) {
	const isOpen = search.open === positionOf(one)
	function onclick() {
		search.open = isOpen ? null : positionOf(one)
		if (!isOpen && size(one.value) < one.value_bytes) act(() => search.loadWhole(one))
		shared.draw()
	}
	return h(
		'li',
		{ key: positionOf(one), class: isOpen && 'open' },
		h(
			'button.line',
			{ type: 'button', 'aria-expanded': isOpen, onclick },
			h('time.muted', time(one.timestamp_ms)),
			h('span.level', oneLine(one.mqtt_topic) || `${one.topic} ${oneLine(one.key)}`),
			h('span.value', one.rule && h('span.muted', `rule ${oneLine(one.rule)} `), preview(one.value, one.value_bytes))
		),
		isOpen && opened(one)
	)
}

function found() {
	const { rows, oldest, refusal } = search
	if (!oldest) return problem(refusal) ?? loading()
	const reach = oldest.complete
		? 'No older message matches.'
		: oldest.reached_ms
			? `Searched back to ${time(oldest.reached_ms)}.`
			: 'Searched a part of the log.'
	const none = search.query
		? empty('No messages match', oldest.complete ? '' : 'Parts of the log have not been searched yet.')
		: empty('No messages yet', 'Messages that you may read appear here as they arrive.')
	return [
		Boolean(refusal?.status) && problem(refusal),
		search.hasGap && problem(new Refusal('more came than this page can follow', ['search again to see every match'])),
		rows.length ? h('ul.found', rows.map(row)) : none,
		(rows.length > 0 || !oldest.complete) &&
			h(
				'div.pager',
				h('span', reach, oldest.damaged && ' A damaged part was left out.'),
				!oldest.complete &&
					button(search.isBusy && search.isPaused ? 'Searching…' : 'Search further back', () => search.goBack())
			)
	]
}

function publish() {
	const content = [
		field('MQTT topic', { name: 'topic', required: true, value: /[#+]/.test(asked('mqtt')) ? '' : asked('mqtt') }),
		h('label.field', h('span', 'Payload'), h('textarea', { name: 'value', rows: 4, spellcheck: 'false' })),
		h('label', h('input', { type: 'checkbox', name: 'retain' }), ' Retain it')
	]
	confirm('Publish a message', content, 'Publish', async ({ topic, value, retain }) => {
		const stored = await ask('act/publish', { topic, value, retain: Boolean(retain) })
		return `Published, and stored in ${stored.topic}.`
	})
}

function view() {
	const { isHeld } = search
	const toggle = () => (isHeld ? (search = new Search()) : (search.isPaused = true), shared.refresh())
	const live = search.request.until_ms
		? badge('idle', 'Past messages')
		: isHeld
			? badge('idle', 'Paused')
			: badge('ok', 'Live')
	return h(
		'div.explorer',
		treeView(),
		h(
			'div.stack',
			series?.view(() => ((series = null), shared.draw())),
			h(
				'div.card',
				searchForm(),
				h(
					'div.toolbar',
					live,
					h('span.total', search.rows.length > 0 && `${counted(search.rows.length, 'message')}, newest first`),
					!search.request.until_ms && button(isHeld ? 'Resume' : 'Pause', toggle),
					mayAct() && button('Publish…', publish)
				),
				found()
			)
		)
	)
}

function command() {
	const { topic, mqtt, key, text, since_ms, until_ms } = search.request
	const flag = (/** @type {string} */ name, /** @type {string} */ value) => value && `${name} ${quoted(value)}`
	const moment = (/** @type {number | undefined} */ ms) => (ms ? new Date(ms).toJSON().replace('.000', '') : '')
	const isPast = Boolean(since_ms || until_ms)
	const words = [
		isPast && !key ? 'edge-broker export' : 'edge-broker tail',
		topic && quoted(topic),
		flag('--mqtt', mqtt || (topic ? '' : '#')),
		flag('--key', key),
		flag('--since', moment(since_ms)),
		key ? '' : flag('--until', moment(until_ms)),
		isPast && !key && '--format jsonl',
		flag('| grep -iF --', text)
	]
	return words.filter(Boolean).join(' ')
}

/** The gateway clears nothing if more match than were counted. */
async function clearRetained() {
	const filter = retained.filter || '#'
	const { count: counts } = await ask('act/clear', { filter })
	const content = h(
		'p',
		'Every retained message that matches ',
		h('code', filter),
		' is deleted, and its subscribers get an empty message.'
	)
	confirm(`Clear ${counted(counts, 'retained message')}?`, content, 'Clear', async () => {
		const { cleared } = await ask('act/clear', { filter, count: counts })
		return `${counted(cleared, 'retained message')} cleared.`
	})
}

/** @type {List<'messages/retained'>} */
const retained = new List('messages/retained', {
	noun: 'retained messages',
	none: 'A message that is published with the retain flag stays here until it is replaced or cleared.',
	placeholder: 'MQTT filter, such as plant/#',
	key: one => one.topic,
	command: () => `edge-broker retained ${quoted(retained.filter || '#')}`,
	tools: () => mayAct() && Boolean(retained.page?.total) && button('Clear these…', () => act(clearRetained)),
	columns: [
		['Topic', one => h('a', { href: link('messages', { mqtt: one.topic }) }, one.topic), 'name'],
		['Payload', one => one.payload_bytes !== null && preview(one.payload_begins, one.payload_bytes), 'name'],
		['Size', one => bytes(one.payload_bytes ?? 0), 'number wide'],
		['Stored', one => one.stored_ms !== null && time(one.stored_ms), 'number wide']
	]
})

export default tabbed({ log: ['In the log', { load, view, command }], retained: ['Retained', retained] })
