// The Overview: alarms with their fixes, the way of the messages, charts, the site and the ledger.

import { ask, link, shared, since } from './api.js'
import { Chart } from './chart.js'
import * as connect from './connect.js'
import { h } from './dom.js'
import { age, bytes, compact, count, counted, duration, exact, rate, time } from './format.js'
import { act, actionButton, badge, button, capital, choice, facts, icon, prose, section } from './parts.js'
import { shown } from './present.js'
import { table } from './table.js'

const POINTS_MAX = 720
const LEDGER_ROWS = 8

/** The badge of an uplink whose server answers, by the code of its alarm. */
const FAILURES = new Map([
	['central.auth', 'Login refused'],
	['central.tls', 'TLS fails']
])

const charts = [
	new Chart('Messages a second', ['in', 'to MQTT clients', 'forwarded'], rate, { axis: compact, top: 4 }),
	new Chart('Backlog', ['waiting'], count, { axis: compact, top: 4 }),
	new Chart('Time to acknowledge', ['for 99 %'], duration, { axis: ms => duration(ms, exact), top: 1 }),
	new Chart('Log on disk', ['used'], bytes, { axis: value => bytes(value, exact), top: 1000 })
]

let period = 'hour'
let showsWholeLedger = false
/** The period and the run of the gateway that the points belong to. */
let known = { period, run: shared.run }
/** The answer that has brought the charts up to date. @type {object | null} */
let newest = null
/** @type {Series} */
let columns = []
/** What `demo` has recorded before this process began. @type {Earlier | undefined} */
let earlier

const isUnused = () => connect.isNew() && !shared.status.devices.connected && !shared.status.device_door.connected

export const load = async () => void (await Promise.all([loadHistory(), connect.load(isUnused())]))

async function loadHistory() {
	const asked = { period, run: shared.run }
	const goesOn = known.period === period && known.run === shared.run
	const before = goesOn ? columns : []
	const more = await ask('history', { day: period === 'day', after_s: before[0]?.at(-1) }).catch(() => null)
	if (!more || asked.period !== period || asked.run !== shared.run) return
	newest = more
	if (goesOn && !more.elapsed_s.length) return
	let sum = 0
	const newSeconds = more.elapsed_s.map(elapsed => (sum += elapsed ?? 0))
	const rates = [more.in_per_s, more.delivered_per_s, more.out_per_s]
	const added = [newSeconds, ...rates, more.waiting, more.ack_ms, more.disk_bytes]
	known = asked
	columns = added.map((values, position) => [...(before[position] ?? []), ...values].slice(-POINTS_MAX))
	if (!before.length) earlier = more.earlier
	const [seconds, ...values] = columns
	const own = [seconds.map(second => more.zero_ms / 1000 + (second ?? 0)), ...values]
	const [times, into, delivered, out, ...others] = earlierColumns().map((old, at) => [...old, ...own[at]])
	for (const chart of charts) chart.marks = events().map(([ms]) => ms / 1000)
	charts[0].set([times, into, delivered, shared.status.uplinks?.length ? out : out.map(() => null)])
	others.forEach((values, position) => charts[position + 1].set([times, values]))
}

/** @param {number} ms */
const isInPeriod = ms => since(ms) < (period === 'day' ? 86_400_000 : 3_600_000)

const events = () => earlier?.events.filter(([ms]) => isInPeriod(ms)) ?? []

/** @returns {Series} */
function earlierColumns() {
	const points = earlier?.points.filter(point => isInPeriod(point.time_ms)) ?? []
	const column = (/** @type {string} */ name) => points.map(point => point.figures?.[name] ?? null)
	const names = ['in_per_s', 'delivered_per_s', 'out_per_s', 'waiting', 'ack_ms', 'disk_bytes']
	return [points.map(point => point.time_ms / 1000), ...names.map(column)]
}

export const command = () => 'edge-broker status'

export function view() {
	const { status } = shared
	const choose = (/** @type {string} */ chosen) => ((period = chosen), shared.refresh())
	const periods = choice({ hour: 'Hour', day: 'Day' }, period, choose)
	return [
		status.alarms.length > 0 && alarms(status),
		connect.view(isUnused()),
		h(
			'section.flow',
			{ 'aria-label': 'The way of the messages' },
			devices(status),
			icon('arrow'),
			disk(status),
			icon('arrow'),
			h('div.uplinks', status.uplinks?.map(uplink) ?? noUplink())
		),
		section(
			'History',
			periods,
			h(
				'div.card.charts',
				{ class: !shown(newest) && 'dropped' },
				charts.map(chart => chart.node)
			),
			events().length > 0 &&
				h(
					'p.note.events',
					events().map(([, name], position) => h('span', h('b', position + 1), ` ${name}`))
				)
		),
		status.members && site(status.members),
		ledger(status)
	]
}

/** @param {string} topic */
export const retry = topic =>
	!shared.status.uplinks?.some(one => one.at_leader) &&
	actionButton('Retry now', () => act(async () => `${(await ask('act/retry', { topic })).topic} is tried again.`))

export const letterTools = () => [
	shared.login.levels.includes('messages') &&
		h('a.button', { href: link('messages', { topic: '_dead_letter' }) }, 'Read them'),
	actionButton('Mark as seen', () => act(async () => (await ask('act/seen'), 'The dead letters are marked as seen.')))
]

/** @param {Status} status */
function alarms({ alarms: all, verdict, totals }) {
	const one = (/** @type {Alarm} */ alarm, /** @type {number} */ position) => {
		const tone =
			alarm.code === 'clock.unsynced' ? 'idle' : verdict.degree === 'not-storing' && !position ? 'bad' : 'warn'
		const tries = alarm.tries > 1 ? ` · ${count(alarm.tries)} tries` : ''
		return h(
			'li.alarm',
			{ key: `${alarm.code} ${alarm.about}` },
			icon(tone),
			h(
				'div',
				h('p.message', capital(alarm.message)),
				alarm.fix && h('p.fix', h('span.label', 'What to do'), h('span.remedy', prose(alarm.fix))),
				h('p.meta', h('span.code', alarm.code), ` · for ${age(since(alarm.since_ms))}${tries}`)
			),
			h(
				'div.buttons',
				alarm.code === 'topic.parked' && retry(alarm.about.split('/').at(-1) ?? ''),
				alarm.code === 'letters.unseen' && letterTools()
			)
		)
	}
	const more = totals.alarms > all.length && h('span.muted', `The worst ${all.length} are shown.`)
	return h(
		'section.alarms',
		{ 'aria-label': 'Alarms' },
		h('div.heading', h('h2', counted(totals.alarms, 'alarm')), more),
		h('ul.card', all.map(one))
	)
}

/** @param {Child} title @param {Child} state @param {[string, string]} figure @param {Child[]} more */
const stage = (title, state, [value, unit], ...more) =>
	h('div.card.stage', h('div.heading', h('h2', title), state), h('p.figure', h('b', value), ` ${unit}`), more)

/** A count that leads to its clients. @param {number} times @param {string} filter */
const gone = (times, filter) => times > 0 && h('a.count', { href: link('clients/gone', { filter }) }, count(times))

/** @param {Status} status */
function devices({ devices: mqtt, device_door: own, totals, members = [], serial_lines: lines = [] }) {
	const down = lines.filter(line => !line.up).length
	const refused = mqtt.refused + own.refused
	return stage(
		'Devices',
		down > 0 && badge('warn', `${counted(down, 'line')} down`),
		[rate(totals.in_per_s), 'messages/s'],
		facts([
			[members.length > 1 ? 'MQTT clients here' : 'MQTT clients', count(mqtt.connected)],
			['Firmware devices', own.connected > 0 && count(own.connected)],
			['Away, with a session', count(mqtt.sessions_away)],
			['Connections refused', gone(mqtt.connections_refused, 'refused') || '0'],
			['Client id clashes', gone(mqtt.id_conflicts, 'same client id')],
			['Messages refused', refused > 0 && count(refused)]
		])
	)
}

/** @param {Status} status */
function disk({ log, disk: card, verdict, alarms: all, uplinks }) {
	const unknown = uplinks?.some(one => progress(one)?.reachable === false) ? 'Not known yet' : 'Not filling up'
	const hasAlarm = all.some(alarm => alarm.code.startsWith('storage.'))
	const state =
		verdict.degree === 'not-storing'
			? badge('bad', 'Not storing')
			: hasAlarm
				? badge('warn', 'See alarm')
				: badge('ok', 'Storing')
	const room = card.room_s === undefined ? unknown : card.room_s > 31_536_000 ? 'Over a year' : age(card.room_s * 1000)
	return stage(
		'Disk',
		state,
		[bytes(log.bytes_used), `of ${bytes(log.bytes_max)}`],
		h('progress', { value: log.bytes_used, max: log.bytes_max || 1, 'aria-label': 'Part of the log that is used' }),
		facts([
			['Space left', verdict.degree !== 'not-storing' && room],
			['Backlog expires in', card.retention_s !== undefined && age(card.retention_s * 1000)],
			['Oldest message', log.oldest_age_ms !== undefined && age(log.oldest_age_ms)],
			['Free on the disk', bytes(card.free_bytes)]
		])
	)
}

/** @param {Uplink} one */
const progress = one => one.forward ?? one.at_leader

/** @param {Uplink} one */
function uplinkState({ name, addresses, at_leader, forward = at_leader, topics }) {
	if (!addresses.length) return badge('warn', 'Not configured')
	if (!forward) return badge('idle', shared.status.members ? 'Run by the leader' : 'Not running')
	const failure = shared.status.alarms.find(alarm => alarm.uplink === name && FAILURES.has(alarm.code))
	if (!forward.reachable) return badge('warn', FAILURES.get(failure?.code ?? '') ?? 'Unreachable')
	return topics.length ? badge('warn', `${counted(topics.length, 'topic')} parked`) : badge('ok', 'Connected')
}

/** @param {Uplink} one */
function uplink(one) {
	const { at_leader, forward = at_leader, link: line } = one
	const budget = line?.month_bytes_max ? ` of ${bytes(line.month_bytes_max)}` : ''
	const isDown = forward?.reachable === false
	return stage(
		[one.name, h('span.muted', one.protocol)],
		uplinkState(one),
		[count(one.waiting), 'waiting'],
		facts([
			['Sending', forward && !isDown && `${rate(forward.out_per_s)}/s, ${forward.guarantee.replaceAll('-', ' ')}`],
			['Away for', isDown && age(forward.since_ms)],
			['Oldest waiting', (one.oldest_age_ms ?? 0) >= 5000 && age(one.oldest_age_ms ?? 0)],
			['Run by', at_leader && shared.status.members?.find(member => member.leads)?.name],
			['Server', one.addresses[0]],
			['Data this month', line && bytes(line.month_bytes) + budget]
		]),
		one.notes?.map(note => h('p.note', prose(note)))
	)
}

const noUplink = () =>
	h(
		'div.card.stage.none',
		h('div.heading', h('h2', 'Central'), badge('idle', 'No uplink')),
		h(
			'p.note',
			'Messages stay on this gateway. To forward them, set ',
			h('code', 'central.bootstrap'),
			' or add an ',
			h('code', '[[uplink]]'),
			'.'
		)
	)

/** @param {Member[]} members */
function site(members) {
	/** @param {Member} one */
	function state(one) {
		if (!one.is_self && one.silent_ms === undefined) return badge('warn', 'Not heard yet')
		if (!one.is_self && (one.silent_ms ?? 0) > 3000) return badge('warn', `Silent for ${age(one.silent_ms ?? 0)}`)
		return one.spools
			? badge('warn', 'Spooling')
			: badge('ok', one.leads ? 'Leads' : one.votes ? 'Follows' : 'Copies the log')
	}
	return section(
		'Site',
		null,
		h(
			'div.card',
			table(
				'gateways',
				[
					['Gateway', one => [one.name, one.is_self && h('span.muted', ' (this one)')]],
					['State', state],
					['Alarms', one => one.alarms?.join(', '), 'text'],
					['May fail', one => (one.may_fail ? 'Yes' : h('strong', 'No'))],
					['MQTT clients', one => (one.mqtt_clients === undefined ? '–' : count(one.mqtt_clients)), 'number wide'],
					['Writes behind', one => count(one.behind), 'number wide'],
					['Address', one => one.addresses.join(', '), 'wide']
				],
				members
			)
		)
	)
}

/** @param {Status} status */
function ledger({ ledger: { lost, shed, entries }, totals }) {
	if (!entries.length)
		return section('Ledger', null, h('p.card.clean', icon('ok'), 'No message has been lost or dropped.'))
	const listed = showsWholeLedger ? entries : entries.slice(0, LEDGER_ROWS)
	const showAll = () => ((showsWholeLedger = true), shared.draw())
	const rest =
		totals.ledger_entries > listed.length &&
		h(
			'div.pager',
			h('span', `The newest ${listed.length} of ${count(totals.ledger_entries)}`),
			listed.length < entries.length && button('Show more', showAll)
		)
	const sums = h('span.muted', `${count(lost)} lost · ${count(shed)} dropped by a limit or a setting`)
	return section(
		'Ledger',
		sums,
		h(
			'div.card',
			table(
				'ledger',
				[
					['Cause', one => capital(one.words) + (one.uplink ? ` (uplink ${one.uplink})` : ''), 'text'],
					['Topic', one => one.topic, 'name'],
					['Messages', one => count(one.count), 'number'],
					['Last', one => time(one.last_ms), 'number wide']
				],
				listed
			),
			rest
		)
	)
}
