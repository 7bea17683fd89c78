// The Messages page: the tree of MQTT topics, the chosen topic's newest value, and a search of the log that follows new
// messages. The search is part of the address, so it can be bookmarked.

import { Refusal, ask, link, shared } from './api.js'
import * as connect from './connect.js'
import { confirm } from './dialogs.js'
import { h, isSelected, submitted } from './dom.js'
import { bytes, counted, quoted, stamp, time } from './format.js'
import { OpenedPayload } from './opened.js'
import { actionButton, badge, button, empty, facts, field, loading, problem, tabbed } from './parts.js'
import { oneLine, preview } from './payload.js'
import { shown } from './present.js'
import retained from './retained.js'
import { PayloadChart } from './series.js'
import * as tree from './tree.js'
import { Watch } from './watch.js'

/** The log is searched for typed words after this pause. */
const TYPING_PAUSE_MS = 400
const ROWS_FOLLOWED = 100
const ROWS_MAX = 1000

/** @param {Message} one */
const positionOf = one => `${one.topic}[${one.partition}]@${one.offset}`

/** @param {string} name */
const asked = name => shared.fragment.query.get(name) ?? ''

/** @param {string} text */
const hasWildcard = text => /[#+]/.test(text)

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
	/** @type {{ position: string, payload: OpenedPayload } | null} */
	open = null
	isPaused = false
	isBusy = false
	hasGap = false
	/** The answer that has brought the rows up to date, unless they were held since. @type {object | null} */
	newest = null
	visit = shared.visit

	constructor() {
		const moment = (/** @type {string} */ name) => Date.parse(asked(name)) || undefined
		const [topic, mqtt, words, key, text] = ['topic', 'mqtt', 'words', 'key', 'text'].map(asked)
		this.query = String(shared.fragment.query)
		/** A branch of the tree may have a value, too. */
		const chosen = mqtt.replace(/\/#$/, '')
		const isPast = Boolean(asked('until'))
		this.watch = chosen && !hasWildcard(chosen) && !isPast ? new Watch(chosen, chart) : null
		this.request = { topic, mqtt, words, key, text, since_ms: moment('since'), until_ms: moment('until') }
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
		if (this.isHeld) this.newest = null
		if (this.refusal?.status === 400 || (this.oldest && (this.isHeld || this.request.until_ms))) return
		const answer = await this.read({ after: this.after })
		if (!answer || (this.oldest && this.isHeld)) return
		this.after = answer.after
		this.newest = answer
		// If more came than one answer holds, the rows from before are not their neighbours.
		if (!this.oldest || answer.items.length === ROWS_FOLLOWED) [this.rows, this.oldest] = [[], answer]
		else this.hasGap ||= !answer.complete
		this.rows.unshift(...answer.items)
		if (!this.rows.splice(ROWS_FOLLOWED).length) return
		const last = this.rows[ROWS_FOLLOWED - 1]
		Object.assign(this.oldest, { complete: false, reached_ms: last.timestamp_ms, before: last.position })
	}

	async goBack() {
		this.isPaused = true
		const reading = this.read({ before: this.oldest?.before })
		shared.draw()
		const answer = await reading
		if (answer) [this.rows, this.oldest] = [[...this.rows, ...answer.items].slice(-ROWS_MAX), answer]
		shared.draw()
	}
}

let search = new Search()
/** @type {PayloadChart | null} */
let series = null

/** Begins a new search if the address has changed, or if the page is opened again. */
function renew() {
	if (search.query === String(shared.fragment.query) && search.visit === shared.visit) return
	search = new Search()
	series = null
}

/** Reads the newest messages again. The watched value stays. */
function resume() {
	search = Object.assign(new Search(), { watch: search.watch })
	shared.refresh()
}

/** @param {Charted} one @param {string} pointer */
function chart(one, pointer) {
	series = new PayloadChart(one, pointer, search.request)
	series.draw()
	series.chart.node.parentElement?.scrollIntoView({ block: 'nearest' })
	series.load()
}

async function load() {
	renew()
	// The gateway runs only two searches at a time.
	const values = Promise.resolve(search.watch?.load()).then(tree.load)
	await Promise.all([search.follow().then(shared.draw), values, connect.load(connect.isNew())])
	// A long range takes many answers, and the list does not wait for them.
	series?.load()
}

/**
 * The form is made anew when a link changes the search, but not when it was sent itself.
 * @type {{ query: string, sent: string | null, key: number, timer: number }}
 */
const form = { query: '', sent: null, key: 0, timer: 0 }

/** A topic that was chosen in the tree stays exact until it is edited. @param {string} typed */
const isFilter = typed => hasWildcard(typed) || typed === asked('mqtt')

/** The address of the search that the form's fields describe. @param {Texts} fields */
function addressOf(fields) {
	const { mqtt, ...rest } = Object.fromEntries(Object.entries(fields).map(([name, value]) => [name, value.trim()]))
	// A topic from the tree may have spaces at its ends.
	const filter = fields.mqtt === asked('mqtt') ? fields.mqtt : mqtt
	const wanted = link('messages', isFilter(filter) ? { mqtt: filter, ...rest } : { words: mqtt, ...rest })
	form.sent = wanted.split('?')[1] ?? ''
	return wanted
}

/** @param {Event} event */
function oninput(event) {
	const input = /** @type {HTMLInputElement} */ (event.target)
	clearTimeout(form.timer)
	tree.narrow(isFilter(input.value) ? '' : input.value.trim())
	if (hasWildcard(input.value)) return
	function searchLog() {
		if (!input.isConnected || !input.form) return
		location.replace(addressOf(/** @type {Texts} */ (Object.fromEntries(new FormData(input.form)))))
	}
	form.timer = setTimeout(searchLog, TYPING_PAUSE_MS)
}

/** @param {Event} event */
function onsubmit(event) {
	clearTimeout(form.timer)
	const wanted = addressOf(submitted(event))
	if (wanted !== location.hash) return (location.hash = wanted)
	resume()
}

/** Brings the form and the tree in line with a link. The tree stays narrowed when one of its topics is chosen. */
function followAddress() {
	const query = String(shared.fragment.query)
	if (form.query === query) return
	if (query !== form.sent) {
		form.key++
		if (!asked('mqtt')) tree.narrow(asked('words'))
	}
	Object.assign(form, { query, sent: null })
}

function showAllTopics() {
	clearTimeout(form.timer)
	form.key++
	tree.narrow('')
	location.hash = link('messages', { ...Object.fromEntries(shared.fragment.query), words: '' })
}

function searchForm() {
	const input = (/** @type {string} */ title, /** @type {string} */ name, more = {}) =>
		field(title, { name, value: asked(name), ...more })
	const moment = { type: 'datetime-local' }
	const hasMore = ['topic', 'key', 'since', 'until'].some(asked)
	return h(
		'form.card.search',
		{ key: form.key, role: 'search', onsubmit },
		h(
			'div.fields',
			input('Word or MQTT filter', 'mqtt', {
				value: asked('mqtt') || asked('words'),
				placeholder: 'kitchen, humidity, or plant/+/temp',
				autocomplete: 'off',
				oninput
			}),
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

/** @param {Message} one @param {OpenedPayload} payload */
function opened(one, payload) {
	const mqtt = oneLine(one.mqtt_topic)
	const isWatchable = mqtt && mqtt !== search.watch?.mqtt && !one.rule && !one.withheld
	const headers = one.headers.map(([name, value]) =>
		h('span.chip', h('span.muted', `${oneLine(name)} `), oneLine(value))
	)
	return h(
		'div.opened',
		one.withheld && h('p.note', 'A Kafka client wrote this copy, and it was withheld from MQTT subscribers and bridges.'),
		payload.view(),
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
		]),
		isWatchable && h('p', h('a', { href: link('messages', { mqtt }) }, 'Watch this topic'))
	)
}

/** @param {Message} one */
function row(one) {
	const [{ open }, position] = [search, positionOf(one)]
	const isOpen = open?.position === position
	function onclick() {
		const { topic, partition, offset, value, value_bytes, withheld, timestamp_ms } = one
		const mqtt = oneLine(one.mqtt_topic)
		const charted = { topic, mqtt, key: mqtt ? '' : oneLine(one.key), withheld, timestamp_ms }
		const options = { chart: (/** @type {string} */ pointer) => chart(charted, pointer), encodedBytes: one.encoded_bytes }
		const load = () => new OpenedPayload({ topic, partition, offset }, `${mqtt || topic} ${offset}`, value, value_bytes, options)
		search.open = isOpen ? null : { position, payload: load() }
		shared.draw()
	}
	return h(
		'li',
		{ key: position, class: isOpen && 'open' },
		h(
			'button.line',
			{ type: 'button', 'aria-expanded': isOpen, onclick },
			h('time.muted', time(one.timestamp_ms)),
			h('span.level', oneLine(one.mqtt_topic) || `${one.topic} ${oneLine(one.key)}`),
			h(
				'span.value',
				one.withheld && h('span.tag.warn', `withheld copy in ${one.topic}`),
				one.rule && h('span.muted', `rule ${oneLine(one.rule)} `),
				preview(one.value, one.value_bytes)
			)
		),
		isOpen && opened(one, open.payload)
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

/** Without an answer, nobody knows what became of a message. @param {unknown} error @returns {never} */
function doubt(error) {
	if (Refusal.of(error).status) throw error
	throw new Refusal('no answer came, so the message may have been sent', ['look for it before you publish it again'])
}

function publish() {
	const content = [
		field('MQTT topic', { name: 'topic', required: true, value: hasWildcard(asked('mqtt')) ? '' : asked('mqtt') }),
		h('label.field', h('span', 'Payload'), h('textarea', { name: 'value', rows: 4, spellcheck: 'false' })),
		h('label', h('input', { type: 'checkbox', name: 'retain' }), ' Retain it')
	]
	confirm('Publish a message', content, 'Publish', async ({ topic, value, retain }) => {
		const stored = await ask('act/publish', { topic, value, retain: Boolean(retain) }).catch(doubt)
		return `Published, and stored in ${stored.topic}.`
	})
}

function view() {
	renew()
	followAddress()
	const { isHeld } = search
	const toggle = () => (isHeld ? resume() : ((search.isPaused = true), shared.draw()))
	const live = search.request.until_ms
		? badge('idle', 'Past messages')
		: isHeld
			? badge('idle', 'Paused')
			: shown(search.newest)
				? badge('ok', 'Live')
				: badge('idle', 'Reading…')
	return h(
		'div.explorer',
		searchForm(),
		tree.view(showAllTopics),
		h(
			'div.stack.results',
			connect.view(connect.isNew()),
			search.watch?.view(),
			series?.view(() => ((series = null), shared.draw())),
			h(
				'div.card',
				h(
					'div.toolbar',
					live,
					h('span.total', search.rows.length > 0 && `${counted(search.rows.length, 'message')}, newest first`),
					!search.request.until_ms && button(isHeld ? 'Resume' : 'Pause', toggle),
					actionButton('Publish…', publish, true)
				),
				found()
			)
		)
	)
}

function command() {
	const { topic, mqtt, words, key, text, since_ms, until_ms } = search.request
	const flag = (/** @type {string} */ name, /** @type {string} */ value) => value && `${name} ${quoted(value)}`
	const moment = (/** @type {number | undefined} */ ms) => (ms ? new Date(ms).toJSON().replace('.000', '') : '')
	const isPast = Boolean(since_ms || until_ms)
	const parts = [
		isPast && !key ? 'edge-broker export' : 'edge-broker tail',
		topic && quoted(topic),
		flag('--mqtt', mqtt || (topic ? '' : '#')),
		flag('--key', key),
		flag('--since', moment(since_ms)),
		key ? '' : flag('--until', moment(until_ms)),
		isPast && !key && '--format jsonl',
		...[...words.split(/\s+/), text].map(word => flag('| grep -iF --', word))
	]
	return parts.filter(Boolean).join(' ')
}

export default tabbed({ log: ['In the log', { load, view, command }], retained: ['Retained', retained] })
