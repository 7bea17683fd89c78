// The Gateway page: its version and doors, the lines of `doctor`, rules, users and rights, settings, and the log.

import { shared, since } from './api.js'
import { h } from './dom.js'
import { age, bytes, count, counted, stamp, time } from './format.js'
import { List, Source } from './list.js'
import { badge, button, capital, empty, facts, prose, section, tabbed, table } from './parts.js'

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

const examined = new Source('view/doctor')

/** @type {Record<Check['outcome'], [Tone, string]>} */
const OUTCOMES = {
	fail: ['bad', 'Fail'],
	warn: ['warn', 'Warn'],
	'not-checked': ['idle', 'Not checked'],
	ok: ['ok', 'OK']
}

/** An examination dials the uplinks, so it is not repeated at each poll. @type {Part} */
const doctor = {
	load: async () => void (examined.turn || examined.load().then(shared.draw)),
	command: () => 'edge-broker doctor',
	view() {
		const again = () => ((examined.answer = null), shared.draw(), examined.load().then(shared.draw))
		const rank = (/** @type {Check} */ one) => Object.keys(OUTCOMES).indexOf(one.outcome)
		const when = examined.answer
			? `Examined at ${time(examined.answer.time_ms)}, at most once a minute`
			: 'An examination takes up to 20 seconds'
		return h(
			'div.card',
			h('div.toolbar', h('span.total', when), button('Examine again', again)),
			examined.view(({ examination }) =>
				table(
					[
						['Outcome', one => badge(...OUTCOMES[one.outcome])],
						['Check', one => [one.check, ' ', h('span.muted', one.about)], 'wide'],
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

/** A rule saves nothing if its input is forwarded, or if it writes nothing because of a fault. @param {Rule} rule */
function saved({ read_bytes, written, written_bytes, missing, mistyped, source_forwarded, publish }) {
	if (publish || !read_bytes || source_forwarded || (!written && missing + mistyped)) return '–'
	return `${(100 - (100 * written_bytes) / read_bytes).toFixed(1)}\u00a0%`
}

/** @type {Column<Rule>[]} */
const RULE_COLUMNS = [
	['Rule', one => one.name, 'name'],
	['Topics', one => (one.from ? `${one.from} → ${one.to || one.publish}` : badge('warn', 'Not in the configuration')), 'wide'],
	['Waiting', one => count(one.waiting), 'number wide'],
	['Read', one => count(one.read), 'number'],
	['Passed where', one => count(one.read - one.excluded), 'number'],
	['Written', one => count(one.written), 'number'],
	['Unchanged', one => count(one.unreadable + one.without_room), 'number wide'],
	['Missing field', one => count(one.missing), 'number wide'],
	['Mistyped field', one => count(one.mistyped), 'number wide'],
	['Saved', saved, 'number wide'],
	['Skipped', one => count(one.skipped), 'number wide'],
	['Expired', one => count(one.expired), 'number wide']
]

/** @type {Column<string[]>[]} */
const WARNING_COLUMNS = [
	['Rule', ([name]) => badge('warn', name)],
	['Warning', ([, text]) => prose(text), 'text']
]

/** @type {Part} */
const ruleList = {
	load: async () => {},
	command: () => 'edge-broker rule list',
	view() {
		const { rules = [], members = [] } = shared.status
		if (!rules.length) return h('div.card', empty('No rules', 'Add a [[rule]] to the configuration.'))
		const leader = members.find(one => one.leads && !one.is_self)
		const whose = `Counted at this gateway since its start${leader ? `; ${leader.name} runs the rules now` : ''}`
		const warnings = rules.flatMap(one => one.warnings.map(text => [one.name, text]))
		return [
			h('div.card', h('div.toolbar', h('span.total', whose)), table(RULE_COLUMNS, rules)),
			warnings.length > 0 && section('Warnings', null, h('div.card', table(WARNING_COLUMNS, warnings)))
		]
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
	return parts.filter(Boolean).join(', ') || h('span.muted', 'None')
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
		['Groups', one => one.groups.join(', '), 'wide'],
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
		['Client ids', one => one.client_ids.join(', '), 'wide'],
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
			'wide muted'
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
