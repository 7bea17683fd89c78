// The dialogs of actions. The first view does not load this file.

import { Refusal, shared } from './api.js'
import { byId, h, render, submitted } from './dom.js'
import { quoted } from './format.js'
import { act, button, problem } from './parts.js'

/**
 * Asks before an action. The dialog stays open if the gateway refuses.
 * @param {string} title @param {Child} content @param {string} verb
 * @param {(fields: Texts) => Promise<string>} action
 */
export function confirm(title, content, verb, action) {
	const dialog = /** @type {HTMLDialogElement} */ (byId('dialog'))
	/** @param {Event} event */
	async function onsubmit(event) {
		const fields = submitted(event)
		draw(null, true)
		try {
			const outcome = await action(fields)
			dialog.close()
			act(async () => outcome)
		} catch (error) {
			draw(Refusal.of(error), false)
		}
	}
	/** @param {Refusal | null} refusal @param {boolean} disabled */
	function draw(refusal, disabled) {
		const buttons = [button('Cancel', () => dialog.close()), h('button.button.primary', { disabled }, verb)]
		const heading = h('h2', { id: 'dialog-title' }, title)
		render(dialog, h('form', { onsubmit }, heading, content, problem(refusal), h('div.buttons', buttons)))
	}
	render(dialog, null)
	draw(null, false)
	dialog.showModal()
}

/** Shows what the user lacks for an action. @param {boolean} publishes */
export function showSteps(publishes) {
	const { actions, levels, user } = shared.login
	const source = shared.status.config?.source
	const file = source && source !== 'built-in defaults' ? h('code', source) : 'a configuration file'
	const grant = `edge-broker user set ${quoted(user ?? '')} --add --publish '$admin/act'`
	const steps = [
		!actions && [
			h('p', 'Actions are switched off. Set this key in the section ', h('code', '[admin]'), ' of ', file, ':'),
			h('code.command', 'actions = true')
		],
		!actions && [h('p', 'Apply the change:'), h('code.command', 'edge-broker reload')],
		!levels.includes('act') && [
			h('p', `Give ${user} the right to act`, publishes && ', and to publish to the topics of this filter', ':'),
			h('code.command', publishes ? `${grant} --publish '#'` : grant)
		]
	]
	const dialog = /** @type {HTMLDialogElement} */ (byId('dialog'))
	const list = steps.map(step => step && h('li', step))
	const heading = h('h2', { id: 'dialog-title' }, 'Run these steps on the gateway')
	render(dialog, h('form', heading, h('ol.steps', list), h('div.buttons', button('Close', () => dialog.close()))))
	dialog.showModal()
}
