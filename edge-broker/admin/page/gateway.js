// The Gateway page: its version and doors, the lines of `doctor`, rules, users and rights, settings, and the log.

import { shared, since } from './api.js'
import { h } from './dom.js'
import { age, bytes, counted, stamp, time } from './format.js'
import { List } from './list.js'
import { badge, button, capital, facts, prose, section, tabbed } from './parts.js'
import { Source, ageOf } from './present.js'
import ruleList from './rules.js'
import { table } from './table.js'

const doors = new Source('view/doors')

/** @param {Rows['view/doors']} door */
function certificate({ tls, fault, certificate_end_s, certificate_notice_ms }) {
	if (fault) return [badge('warn', 'Cannot be used'), ' ', fault]
	if (!tls || !certificate_end_s) return h('span.muted', tls ? 'Yes' : 'No TLS')
	const [left, day] = [-since(certificate_end_s * 1000), stamp(certificate_end_s * 1000).slice(0, 10)]
	return left < 0 ? badge('bad', `Expired on ${day}`) : badge(left < (certificate_notice_ms ?? 0) ? 'warn' : 'ok', `Valid until ${day}`)
}

function about() {
	const { version, node, up_s, clock, time_ms, memory, disk, config, backup } = shared.status
	const card = (/** @type {string} */ title, /** @type {Parameters<typeof facts>[0]} */ pairs) =>
		h('div.card.stage', h('h2', title), facts(pairs))
	const reload = config?.last_reload
	return h(
		'div.cards',
		card('Program', [
			['Version', version],
			['Node', node],
			['Running for', age(up_s * 1000)],
			['Clock', clock.trusted ? stamp(time_ms) : badge('warn', 'Not set')]
		]),
		card('Configuration', [
			['File', config?.source],
			[
				'In use',
				config && (config.is_current ? badge('ok', 'As in the file') : badge('warn', 'Differs from the file'))
			],
			['Needs a restart', config?.pending?.join(', ')],
			['On trial for', config?.trial_left_s !== undefined && age(config.trial_left_s * 1000)],
			[
				'Last reload',
				reload ? `${age(since(reload.time_ms))} ago, ${reload.outcome.replace('-', ' ')}` : 'None since the start'
			]
		]),
		card('Maintenance', [
			[
				'Last backup',
				backup
					? `${age(since(backup.time_ms))} ago, ${bytes(backup.bytes)}${backup.state_only ? ', state only' : ''}`
					: badge('idle', 'None yet')
			],
			[
				'Memory',
				memory.resident_bytes !== undefined && `${bytes(memory.resident_bytes)} of ${bytes(memory.bytes_max)}`
			],
			['Written a day', disk.written_bytes_per_day === undefined ? 'Not known yet' : bytes(disk.written_bytes_per_day)],
			['Wear budget', disk.written_bytes_per_day_max ? `${bytes(disk.written_bytes_per_day_max)} a day` : 'None']
		])
	)
}

/** @type {Part} */
const summary = {
	load: () => doors.load(),
	command: () => 'edge-broker status',
	view: () => [
		about(),
		section(
			'Listeners',
			null,
			h(
				'div.card',
				doors.view(({ items }) =>
					table(
						'listeners',
						[
							['Protocol', one => one.door],
							['Address', one => one.address, 'name'],
							['Certificate', certificate, 'text']
						],
						items
					)
				)
			)
		)
	]
}

/** The gateway keeps an examination for a minute. */
const examined = new Source('view/doctor', 90_000)
let isExamining = false

async function examine() {
	if (isExamining) return
	isExamining = true
	examined.forget()
	shared.draw()
	await examined.load()
	isExamining = false
	shared.draw()
}

/** @type {Record<Check['outcome'], [Tone, string]>} */
const OUTCOMES = {
	fail: ['bad', 'Fail'],
	warn: ['warn', 'Warn'],
	'not-checked': ['idle', 'Not checked'],
	ok: ['ok', 'OK']
}

/** An examination dials the uplinks, so it is not repeated at each poll. @type {Part} */
const doctor = {
	load: async () => void (examined.answer || examine()),
	command: () => 'edge-broker doctor',
	view() {
		const rank = (/** @type {Check} */ one) => Object.keys(OUTCOMES).indexOf(one.outcome)
		const when = examined.answer
			? `Examined ${age(ageOf(examined.answer))} ago, at most once a minute`
			: 'An examination takes up to 20 seconds'
		return h(
			'div.card',
			h('div.toolbar', h('span.total', when), button('Examine again', examine)),
			examined.view(({ examination }) =>
				table(
					'checks',
					[
						['Outcome', one => badge(...OUTCOMES[one.outcome])],
						['Check', one => [one.check, ' ', h('span.muted', one.about)], 'wraps'],
						[
							'Finding',
							one => [
								capital(one.detail),
								one.fix && h('p.fix', h('span.label', 'What to do'), h('span', prose(one.fix)))
							],
							'text'
						]
					],
					[...(examination?.lines ?? [])].sort((a, b) => rank(a) - rank(b))
				)
			)
		)
	}
}

/** @param {Rules} rules */
function rights(rules) {
	/** @type {[string, string[] | undefined][]} */
	const kinds = [
		['publish', rules.publish],
		['subscribe', rules.subscribe],
		['no publish', rules.deny_publish],
		['no subscribe', rules.deny_subscribe]
	]
	return kinds.map(([kind, filters]) => filters?.map(filter => h('span.chip', h('span.muted', `${kind} `), filter)))
}

/** @param {Quota} limits */
function quota({ messages_per_s, publish_bytes_per_s, fetch_bytes_per_s, connections } = {}) {
	const parts = [
		messages_per_s && `${counted(messages_per_s, 'message')}/s`,
		publish_bytes_per_s && `publish ${bytes(publish_bytes_per_s)}/s`,
		fetch_bytes_per_s && `fetch ${bytes(fetch_bytes_per_s)}/s`,
		connections && counted(connections, 'connection')
	]
	return parts.filter(Boolean).join(', ') || h('span.muted', 'No quota')
}

const users = new List('view/users', {
	noun: 'users',
	none: 'Add one with: edge-broker user add NAME',
	key: one => one.name,
	command: () => 'edge-broker user list',
	columns: [
		['User', one => one.name, 'name'],
		[
			'Login',
			one =>
				one.locked
					? badge('idle', 'Locked')
					: one.file
						? 'Password file'
						: one.has_password
							? 'Password'
							: 'Certificate'
		],
		['Groups', one => one.groups.join(', '), 'wraps'],
		['Rights', one => [one.every_topic && h('span.chip', 'every topic'), rights(one.rules)], 'text'],
		['Quota', one => quota(one.limits), 'text']
	]
})

const groups = new List('view/groups', {
	noun: 'groups',
	none: 'Users without rules of their own may use every topic until there is a group named default.',
	key: one => one.name,
	command: () => 'edge-broker group list',
	columns: [
		['Group', one => one.name, 'name'],
		['Users', one => counted(one.users.length, 'user')],
		['Client ids', one => one.client_ids.join(', '), 'wraps'],
		['Rights', one => rights(one.rules), 'text'],
		['Quota', one => quota(one.quota), 'text']
	]
})

const settings = new List('view/settings', {
	noun: 'settings',
	none: 'Every key has its default.',
	key: one => one.key,
	sort: 'changed',
	views: { changed: 'Set', all: 'All' },
	command: () => 'edge-broker check-config --effective',
	columns: [
		['Key', one => one.key, 'name'],
		['Value', one => (one.value === null ? h('span.muted', 'not set') : JSON.stringify(one.value)), 'name'],
		[
			'Source',
			one => (one.file ? `${one.file.split('/').at(-1)}, line ${one.line}` : (one.variable ?? one.flag ?? 'default')),
			'text muted'
		]
	]
})

const log = new List('view/log', {
	noun: 'lines',
	none: 'The newest 500 lines since the start are kept.',
	key: one => String(one.number),
	sort: 'all',
	views: { all: 'All', problems: 'Warnings' },
	command: () => 'journalctl -u edge-broker -n 500',
	columns: [
		['Time', one => time(one.time_ms), 'muted'],
		[
			'Level',
			one =>
				one.level === 'error'
					? badge('bad', 'Error')
					: one.level === 'warn'
						? badge('warn', 'Warn')
						: capital(one.level),
			'muted'
		],
		['Message', one => one.text, 'text']
	]
})

export default tabbed({
	summary: ['Summary', summary],
	doctor: ['Doctor', doctor],
	rules: ['Rules', ruleList],
	users: ['Users', users],
	groups: ['Groups', groups],
	settings: ['Settings', settings],
	log: ['Log', log]
})
