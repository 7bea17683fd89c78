// The rules with their counters, and with the reasons and warnings that `rule list` gives.

import { shared } from './api.js'
import { h } from './dom.js'
import { count } from './format.js'
import { badge, empty, prose, section } from './parts.js'
import { table } from './table.js'

/** A rule saves nothing if its input is forwarded, or if it writes nothing because of a fault. @param {Rule} rule */
function saved({ read_bytes, written, written_bytes, missing, mistyped, skipped, source_forwarded, publish }) {
	if (publish || !read_bytes || source_forwarded || (!written && missing + mistyped + skipped)) return '–'
	return `${(100 - (100 * written_bytes) / read_bytes).toFixed(1)}\u00a0%`
}

/** The alarm of a rule that has stopped. @param {Rule} rule */
const stop = rule => shared.status.alarms.find(alarm => alarm.code === 'rule.stopped' && alarm.about === rule.name)

/** A column that a narrow screen shows unless it is 0. @param {string} title @param {(rule: Rule) => number} figure @returns {Column<Rule>} */
const fault = (title, figure) => [title, one => count(figure(one)), 'number wide', { isUrgent: one => figure(one) > 0 }]

/** @type {Column<Rule>[]} */
const COLUMNS = [
	['Rule', one => [one.name, stop(one) && [' ', badge('bad', 'Stopped')]], 'name'],
	['Topics', one => (one.from ? `${one.from} → ${one.to || one.publish}` : 'Not in the configuration'), 'text wide'],
	['Waiting', one => count(one.waiting), 'number wide', { isUrgent: one => Boolean(stop(one)) }],
	['Read', one => count(one.read), 'number'],
	['Passed where', one => count(one.read - one.excluded), 'number wide'],
	['Written', one => count(one.written), 'number'],
	fault('Passed unfiltered', one => one.unreadable + one.without_room),
	fault('Missing field', one => one.missing),
	fault('Mistyped field', one => one.mistyped),
	['Saved', saved, 'number wide'],
	fault('Skipped', one => one.skipped),
	fault('Expired', one => one.expired)
]

/** @typedef {{ tone: Tone, name: string, text: string, fix?: string }} Note */

/** @type {Column<Note>[]} */
const NOTE_COLUMNS = [
	['Rule', one => badge(one.tone, one.name)],
	['Note', one => [prose(one.text), one.fix && h('p.fix', h('span.label', 'What to do'), prose(one.fix))], 'text']
]

/** @param {Rule} rule @returns {Note[]} */
function notes(rule) {
	const [{ name }, alarm] = [rule, stop(rule)]
	const note = (/** @type {Tone} */ tone) => (/** @type {string} */ text) => ({ tone, name, text })
	const stopped = alarm ? [{ ...note('bad')(alarm.message), fix: alarm.fix }] : []
	const zone = rule.time_zone ? [`its time zone is ${rule.time_zone}`] : []
	return [...stopped, ...rule.warnings.map(note('warn')), ...[...rule.reasons, ...zone].map(note('idle'))]
}

/** @type {Part} */
export default {
	load: async () => {},
	command: () => 'edge-broker rule list',
	view() {
		const { rules = [], members = [] } = shared.status
		if (!rules.length) return h('div.card', empty('No rules', 'Add a [[rule]] to the configuration.'))
		const leader = members.find(one => one.leads && !one.is_self)
		const whose = `Counted at this gateway since its start${leader ? `; ${leader.name} runs the rules now` : ''}`
		const all = rules.flatMap(notes)
		return [
			h('div.card.rules', h('div.toolbar', h('span.total', whose)), table('rules', COLUMNS, rules, { key: one => one.name })),
			all.length > 0 && section('Reasons and warnings', null, h('div.card', table('notes', NOTE_COLUMNS, all)))
		]
	}
}
