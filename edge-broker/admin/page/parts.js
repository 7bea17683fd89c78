// The small parts that all pages are made of.

import { Refusal, fetchModule, shared } from './api.js'
import { byId, h, render } from './dom.js'

const CIRCLE = 'M12 3a9 9 0 1 0 0 18a9 9 0 0 0 0-18z'
const ICONS = {
	ok: `${CIRCLE}M8.2 12.4l2.6 2.6 5-5.6`,
	warn: 'M12 3.8l9.2 16H2.8zM12 10v4.2M12 17v.1',
	bad: 'M8.3 3h7.4L21 8.3v7.4L15.7 21H8.3L3 15.7V8.3zM9.2 9.2l5.6 5.6M14.8 9.2l-5.6 5.6',
	idle: `${CIRCLE}M8.5 12h7`,
	lock: 'M6 11h12v9H6zM8.5 11V8a3.5 3.5 0 0 1 7 0v3',
	arrow: 'M4 12h15M13.5 6.5L19 12l-5.5 5.5',
	chevron: 'M9.5 6.5L15 12l-5.5 5.5'
}

/** @param {keyof typeof ICONS} name */
export const icon = name =>
	h('svg.icon', { class: name, viewBox: '0 0 24 24', 'aria-hidden': true }, h('path', { d: ICONS[name] }))

/** @param {Tone} tone @param {string} text */
export const badge = (tone, text) => h('span.badge', { class: tone }, icon(tone), text)

/** @param {string} text @param {(event: Event) => unknown} onclick @param {string} kind */
export const button = (text, onclick, kind = '') => h('button.button', { type: 'button', class: kind, onclick }, text)

/** @param {string} text */
export const capital = text => text.replace(/^[a-z]+(?=[ ,]|$)/, word => word[0].toUpperCase() + word.slice(1))

/** A sentence of the gateway, with its commands set apart. @param {string} text */
export function prose(text) {
	const parts = text.split(/(\b(?:sudo )?edge-broker [a-z-].*?)(?=[,;)]|\.?$|\. | (?:or|and|then|shows|says) )/)
	return parts.map((part, position) => (position % 2 ? h('code', part) : position ? part : capital(part)))
}

/** @param {string} title @param {Child} aside @param {Child[]} content */
export const section = (title, aside, ...content) =>
	h('section', { key: title, 'aria-label': title }, h('div.heading', h('h2', title), aside), content)

/** Names with their values. Those without a value are left out. @param {[string, Child][]} pairs */
export const facts = pairs =>
	h(
		'dl.facts',
		pairs.map(([name, value]) => (value || value === 0) && h('div', h('dt', name), h('dd', value)))
	)

/** @param {string} title @param {string} more */
export const empty = (title, more = '') => h('div.empty', h('strong', title), more && h('p', prose(more)))

export const loading = () => h('div.loading', { role: 'status' }, 'Loading…')

/** @param {Refusal | null} refusal */
export function problem(refusal) {
	const fixes = refusal?.fix.map(line => h('p', prose(line)))
	return (
		refusal && h('div.problem', { role: 'alert' }, icon('warn'), h('div', h('strong', capital(refusal.message)), fixes))
	)
}

/** @param {Texts} names @param {string} chosen @param {(value: string) => void} choose */
export function choice(names, chosen, choose) {
	const one = (/** @type {[string, string]} */ [value, name]) =>
		h('button', { type: 'button', 'aria-pressed': value === chosen, onclick: () => choose(value) }, name)
	return h('div.choice', { role: 'group' }, Object.entries(names).map(one))
}

/** @param {string} name @param {Props} props */
export const field = (name, props) =>
	h('label.field', h('span', name), h('input', { autocapitalize: 'off', spellcheck: 'false', ...props }))

let toastTimer = 0

/** @param {Child} content */
function toast(content) {
	render(byId('toast'), content)
	clearTimeout(toastTimer)
	toastTimer = setTimeout(() => render(byId('toast'), null), 7000)
}

/** Runs an action, and tells its outcome. @param {() => Promise<string | void>} action */
export async function act(action) {
	try {
		const outcome = await action()
		if (outcome) toast(h('div.done', icon('ok'), outcome))
	} catch (error) {
		toast(problem(Refusal.of(error)))
	}
	shared.refresh()
}

/**
 * The button of an action. If the user may not use it, it is disabled, and another button shows the steps that allow it.
 * @param {string} text @param {() => unknown} onclick @param {boolean} publishes Whether it needs rights to topics.
 */
export function actionButton(text, onclick, publishes = false) {
	const { logged_in, actions, levels } = shared.login
	if (!logged_in) return null
	if (actions && levels.includes('act')) return button(text, onclick)
	const explain = () => act(async () => (await fetchModule('dialogs')).showSteps(publishes))
	return h(
		'span.denied',
		h('button.button', { type: 'button', disabled: true }, text),
		h('button.why', { type: 'button', onclick: explain }, 'How to allow')
	)
}

/** A page whose parts are chosen by the address. @param {Record<string, [string, Part]>} parts @returns {Part} */
export function tabbed(parts) {
	const all = Object.entries(parts)
	const chosen = () => all.find(([name]) => name === shared.fragment.tab) ?? all[0]
	const part = () => chosen()[1][1]
	const tab = (/** @type {[string, [string, Part]]} */ [name, [title]]) =>
		h('a', { href: `#${shared.fragment.page}/${name}`, 'aria-current': name === chosen()[0] && 'page' }, title)
	return {
		load: () => part().load(),
		command: () => part().command(),
		view: () => [
			h('nav.tabs', { 'aria-label': 'Parts' }, all.map(tab)),
			h('div.stack', { key: chosen()[0] }, part().view())
		]
	}
}
