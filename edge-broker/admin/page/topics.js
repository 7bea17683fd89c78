// The Topics page: sizes, rates and backlogs, the routes that fill the topics, and the Kafka groups that read them.

import { link, shared } from './api.js'
import * as connect from './connect.js'
import { h } from './dom.js'
import { age, bytes, count, counted, rate } from './format.js'
import { List } from './list.js'
import { letterTools, retry } from './overview.js'
import { badge, capital, facts, icon, tabbed } from './parts.js'
import { Source, shown } from './present.js'
import { table } from './table.js'

const described = new Source('view/topic')

/** A topic is as well as its worst uplink. @param {Rows['view/topics']} one */
function state({ is_internal, worst }) {
	if (!worst) return h('span.muted', is_internal ? 'Internal' : 'Local')
	if (isStuck(worst)) return badge('warn', worst.state === 'parked' ? 'Parked' : 'Stalled')
	const { forward } = shared.status.uplinks?.find(one => one.name === worst.uplink) ?? {}
	return forward?.reachable === false ? badge('idle', 'Waiting') : badge('ok', 'Forwarded')
}

/** @param {Rows['view/topics']['worst']} taken */
const isStuck = taken => taken?.state === 'parked' || taken?.state === 'held-up'

/** @param {Rows['view/topics']} one */
function details(one) {
	const info = shown(described.answer)
	const isReadable = shared.login.levels.includes('messages') && (!one.is_internal || one.name === '_dead_letter')
	const settings = Object.entries(info?.settings ?? {}).map(([name, value]) =>
		h('span.chip', h('span.muted', `${name} `), value)
	)
	return [
		facts([
			['Reason', capital(one.worst?.reason ?? '')],
			['Parked for', one.worst?.parked_ms && age(one.worst.parked_ms)],
			['Sent to', one.worst && [one.worst.uplink, one.worst.remote_topic].filter(Boolean).join(', as ')],
			['Stored', info && counted(info.records, 'message')],
			['Settings', info && settings]
		]),
		info &&
			table(
				'partitions',
				[
					['Partition', part => part.partition],
					['First offset', part => count(part.start), 'number'],
					['Forwarded to', part => (part.forwarded === undefined ? '–' : count(part.forwarded)), 'number'],
					['End', part => count(part.committed_end), 'number']
				],
				info.partitions
			),
		info &&
			one.partitions > info.partitions.length &&
			h('p.note', `The first ${info.partitions.length} partitions are shown.`),
		h(
			'div.buttons',
			isReadable && h('a.button', { href: link('messages', { topic: one.name }) }, 'Read messages'),
			isStuck(one.worst) && retry(one.name)
		)
	]
}

const topics = new List('view/topics', {
	noun: 'topics',
	none: 'A topic is made when its first message arrives.',
	key: one => one.name,
	sort: 'name',
	command: () => 'edge-broker topic list',
	columns: [
		['Topic', one => one.name, 'name', { sort: 'name' }],
		['State', state],
		['Partitions', one => count(one.partitions), 'number wide'],
		['Size', one => bytes(one.stored_bytes), 'number wide', { sort: 'size' }],
		['Messages/s', one => rate(one.in_per_s), 'number wide', { sort: 'rate' }],
		['Waiting', one => (one.worst ? count(one.worst.waiting) : '–'), 'number', { sort: 'waiting' }]
	],
	more: { source: described, name: one => one.name },
	details
})

const aboutMqtt = () =>
	h(
		'p.note',
		'These are the topics of the log, and each can store many MQTT topics. ',
		h('a', { href: link('messages') }, 'See the MQTT topics and their last values.')
	)

function letters() {
	const { letters: unseen } = shared.status
	return (
		unseen &&
		h(
			'div.card.alarm',
			icon('warn'),
			h(
				'div',
				h('p.message', `${counted(unseen.unseen, 'dead letter')} that nobody has seen`),
				h('p.meta', unseen.newest)
			),
			h('div.buttons', letterTools())
		)
	)
}

const routes = new List('view/routes', {
	noun: 'routes',
	none: 'Without a [[route]] in the configuration, every MQTT message goes to the topic mqtt.',
	key: one => one.filter,
	command: () => 'edge-broker check-config --effective',
	columns: [
		['MQTT filter', one => one.filter, 'name'],
		['Topic', one => one.topic, 'name'],
		['Key', one => one.key, 'name wide'],
		['Acknowledged at', one => one.ack, 'wide'],
		['QoS 0', one => (one.store_qos0 ? 'stored' : 'only delivered'), 'wraps'],
		['Priority', one => one.priority ?? '–', 'wide']
	]
})

const consumers = new List('view/consumers', {
	noun: 'Kafka groups',
	none: 'Consumer groups of Kafka clients appear here, with the messages that they have yet to read.',
	key: one => one.group,
	command: () =>
		`kafka-consumer-groups.sh --bootstrap-server ${shared.status.doors.kafka[0] ?? 'HOST:9092'} --describe --all-groups`,
	columns: [
		['Group', one => one.group, 'name'],
		['Members', one => (one.members ? badge('ok', count(one.members)) : badge('idle', 'None'))],
		[
			'Lag by topic',
			one => Object.entries(one.topics).map(([name, lag]) => h('span.chip', name, h('span.muted', ` ${count(lag)}`))),
			'wide text'
		],
		['Lag', one => count(one.lag), 'number']
	]
})

export default tabbed({
	all: [
		'Topics',
		{
			load: async () => void (await Promise.all([topics.load(), connect.load(connect.isNew())])),
			command: () => topics.command(),
			view: () => [letters(), aboutMqtt(), topics.view(), connect.view(connect.isNew())]
		}
	],
	routes: ['Routes', routes],
	groups: ['Kafka groups', consumers]
})
