// The Clients page: who is connected, who is away, who has left, and the serial lines.

import { ask, shared, since } from './api.js'
import * as connect from './connect.js'
import { confirm } from './dialogs.js'
import { h } from './dom.js'
import { age, bytes, count, counted, rate, time } from './format.js'
import { List } from './list.js'
import { act, actionButton, badge, capital, facts, prose, section, tabbed } from './parts.js'
import { Source } from './present.js'
import { table } from './table.js'

const subscriptions = new Source('view/subscriptions')
const more = { source: subscriptions, name: (/** @type {{ client: string }} */ one) => one.client }

const filters = () =>
	subscriptions.view(
		({ items, total }) => [
			items.map(one => h('span.chip', one.filter, h('span.muted', ` QoS ${one.qos}`))),
			total > items.length && ` and ${count(total - items.length)} more`,
			!total && 'None'
		],
		'…'
	)

/** An id with `*` is a pattern, so the gateway counts first. @param {string} client @param {boolean} forget */
async function kick(client, forget) {
	const { clients, sessions } = await ask('act/kick', { client, forget, only_count: true })
	const many = Math.max(clients, sessions)
	const content = [
		h('p', h('code', client)),
		many > 1 &&
			h('p', h('strong', `The * in this id stands for any text, so this concerns ${counted(many, 'client')}.`)),
		h(
			'p',
			forget
				? 'Its subscriptions and the messages that wait for it are deleted.'
				: 'Its session stays, and it may connect again.'
		)
	]
	confirm(
		forget ? 'End this session?' : 'Disconnect this client?',
		content,
		forget ? 'End session' : 'Disconnect',
		async () => {
			const done = await ask('act/kick', { client, forget, only_count: false })
			return forget ? `${counted(done.sessions, 'session')} ended.` : `${counted(done.clients, 'client')} disconnected.`
		}
	)
}

const connected = new List('view/clients', {
	noun: 'clients',
	none: 'Clients and devices appear here while they are connected.',
	// A row stays open when its client reconnects. Only Kafka has several connections with one id.
	key: one => `${one.door} ${one.client} ${one.door === 'kafka' ? one.address : ''}`,
	sort: 'id',
	command: (pattern, sort) => `edge-broker clients${pattern} --all --sort ${sort}`,
	columns: [
		[
			'Client',
			one => [one.client || '(no id)', one.is_throttled && [' ', badge('warn', 'Throttled')]],
			'name',
			{ sort: 'id' }
		],
		['Protocol', one => capital(one.protocol), 'wide'],
		['User', one => one.user, 'wide'],
		// Only the address tells two devices with one id apart.
		['Address', one => one.address, 'wide muted', { isUrgent: () => true }],
		['Connected', one => age(one.connected_ms), 'number wide', { sort: 'newest' }],
		['In/s', one => rate(one.in_per_s), 'number', { sort: 'in' }],
		['In', one => count(one.messages_in), 'number wide'],
		['Out', one => count(one.messages_out), 'number', { sort: 'out' }],
		['Buffered', one => (typeof one.held_bytes === 'number' ? bytes(one.held_bytes) : '–'), 'number wide', { sort: 'held' }]
	],
	more,
	details: one => [
		one.door === 'mqtt' && facts([['Subscriptions', filters()]]),
		one.door === 'mqtt' && actionButton('Disconnect…', () => act(() => kick(one.client, false)))
	]
})

/** @param {Rows['view/sessions']} one */
function presence(one) {
	if (one.state === 'shared')
		return badge(one.connected ? 'ok' : 'idle', `${one.connected} of ${one.sessions} connected`)
	return one.state === 'away' ? badge('idle', `Away for ${age(one.away_ms)}`) : badge('ok', 'Connected')
}

/** The messages that the client will get. @param {Rows['view/sessions']} one */
function waiting({ waiting: queued, expired, more_may_wait, more_may_have_expired }) {
	const number = count(queued - expired)
	return more_may_wait ? `${number}+` : more_may_have_expired ? `up to ${number}` : number
}

const sessions = new List('view/sessions', {
	noun: 'sessions',
	none: 'A client that asks for a persistent session is listed here, with the messages queued while it is offline.',
	key: one => one.client,
	command: pattern => `edge-broker sessions${pattern}`,
	columns: [
		['Client', one => one.client, 'name'],
		['State', presence],
		[
			'Ends in',
			one => one.state === 'away' && (one.ends_in_ms === null ? 'Never' : age(one.ends_in_ms)),
			'number wide'
		],
		['Filters', one => count(one.subscriptions), 'number wide'],
		[
			'Expired',
			one => count(one.expired) + (one.more_may_have_expired ? '+' : ''),
			'number wide',
			{ isUrgent: one => one.expired > 0 }
		],
		['Waiting', waiting, 'number']
	],
	more,
	details: one => [
		facts([['Subscriptions', one.state === 'shared' ? one.client : filters()]]),
		one.state !== 'shared' && actionButton('End session…', () => act(() => kick(one.client, true)))
	]
})

/** @param {Rows['view/gone']} one */
function event({ refused, count: times }) {
	const often = times > 1 ? ` ${count(times)} times` : ''
	return refused ? badge('warn', `Refused${often}`) : often && badge('idle', `Left${often}`)
}

const gone = new List('view/gone', {
	noun: 'departures',
	none: 'The last 500 clients that left or were refused are listed here, with the reason.',
	placeholder: 'Id, user, address or reason',
	key: one => JSON.stringify([one.door, one.client, one.user, one.address.replace(/:\d+$/, ''), one.refused, one.reason]),
	command: pattern => `edge-broker clients${pattern} --gone`,
	columns: [
		['When', one => time(one.time_ms), 'muted'],
		['Client', one => one.client || '(no id)', 'name'],
		['User', one => one.user],
		['Address', one => one.address, 'muted'],
		['Reason', one => [event(one), ' ', prose(one.reason)], 'text']
	]
})

const devices = new List('view/devices', {
	noun: 'firmware devices',
	none: 'MQTT devices are under Connected. To let in one with firmware-client: edge-broker device add NAME',
	key: one => one.name,
	command: () => 'edge-broker device list',
	columns: [
		['Device', one => one.name, 'name'],
		['State', one => (one.connected ? badge('ok', 'Connected') : badge('idle', 'Away'))],
		['Last heard', one => (one.heard_ms ? `${age(since(one.heard_ms))} ago` : 'Not yet')],
		['Line', one => one.line, 'wide muted'],
		['Topics', one => one.allow.map(filter => h('span.chip', filter)), 'wide text']
	]
})

function serialLines() {
	const lines = shared.status.serial_lines ?? []
	return (
		lines.length > 0 &&
		section(
			'Serial lines',
			null,
			h(
				'div.card',
				table(
					'serial lines',
					[
						['Port', one => one.path, 'name'],
						[
							'State',
							one => [one.up ? badge('ok', 'Up') : badge('warn', 'Down'), ' ', capital(one.problem ?? '')],
							'text'
						]
					],
					lines
				)
			)
		)
	)
}

/** In a site, each gateway lists only its own clients. */
function whose() {
	const members = shared.status.members ?? []
	const own = members.find(one => one.is_self)?.name ?? 'this gateway'
	const other = (/** @type {Member} */ { name, mqtt_clients: many }) =>
		` The page of ${name} lists its ${many ? counted(many, 'MQTT client') : 'own'}.`
	const others = members.filter(one => !one.is_self).map(other)
	return others.length > 0 && h('p.note', `These are the clients of ${own}.`, others)
}

const isAlone = () => connected.page?.total === 0 && !connected.filter.trim()

const tabs = tabbed({
	connected: [
		'Connected',
		{
			load: () => connected.load().then(() => connect.load(isAlone())),
			command: () => connected.command(),
			view: () => [connected.view(), connect.view(isAlone())]
		}
	],
	sessions: ['Sessions', sessions],
	gone: ['Left or refused', gone],
	devices: [
		'Firmware devices',
		{ load: () => devices.load(), command: () => devices.command(), view: () => [devices.view(), serialLines()] }
	]
})

export default { ...tabs, view: () => [whose(), tabs.view()] }
