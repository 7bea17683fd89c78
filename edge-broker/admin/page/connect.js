// Says how to connect a first device, on the pages that are empty without one.

import { commandLine, shared } from './api.js'
import { h } from './dom.js'
import { quoted } from './format.js'
import { capital, facts } from './parts.js'
import { Source } from './present.js'

const source = new Source('connect')

/** Whether no client has stored a message yet. */
export const isNew = () => !shared.status.totals.has_messages

/** @param {boolean} isWanted */
export const load = async isWanted => (isWanted ? source.load() : source.forget())

/** @param {Listener} listener @param {string} host */
function trial({ scheme, port, needs_password, needs_certificate }, host) {
	const flags = [
		`-h ${quoted(host)} -p ${port}`,
		scheme === 'mqtts' && '--cafile ca.crt',
		needs_certificate && '--cert device.crt --key device.key',
		needs_password && '-u NAME -P PASSWORD'
	]
	return `mosquitto_pub ${flags.filter(Boolean).join(' ')} -q 1 -t home/temp -m 21.5`
}

/** @param {Listener} listener */
function card(listener) {
	const { scheme, port, access, is_local, needs_password, needs_certificate } = listener
	const host = listener.host ?? location.hostname.replace(/[[\]]/g, '')
	const login = needs_password ? 'A user and its password' : needs_certificate ? 'A certificate' : 'None needed'
	const opens = [' To let other machines in, set ', h('code', 'address = ":1883"'), ' in ', h('code', '[[mqtt.listener]]'), '.']
	return h(
		'section.card.connect',
		{ 'aria-label': 'Connect a device' },
		h('h2', 'Connect a device'),
		facts([
			['Address', h('code', `${scheme}://${host.includes(':') ? `[${host}]` : host}:${port}`)],
			['Access', [capital(access), '.', is_local && opens]],
			['Login', login],
			['To add a user', needs_password && h('code.command', commandLine('user add NAME'))],
			[is_local ? 'Try on the gateway' : 'Try', scheme.startsWith('mqtt') && h('code.command', trial(listener, host))]
		])
	)
}

/** @param {boolean} isWanted */
export const view = isWanted => isWanted && source.answer && source.view(({ listener }) => listener && card(listener))
