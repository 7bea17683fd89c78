// The dialogs of actions. The first view does not load this file.

import { Refusal, commandLine, shared } from './api.js'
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
	let isWaiting = false
	/** @type {Refusal | null} */
	let refusal = null
	/** @param {Event} event */
	async function onsubmit(event) {
		const fields = submitted(event)
		if (isWaiting) return
		if (refusal?.remedy) return dialog.close(), act(refusal.remedy[1])
		draw(null, true)
		try {
			const outcome = await action(fields)
			dialog.close()
			act(async () => outcome)
		} catch (error) {
			draw(Refusal.of(error), false)
		}
	}
	/** @param {Refusal | null} refused @param {boolean} waits */
	function draw(refused, waits) {
		refusal = refused
		isWaiting = waits
		// A button that is really disabled loses the focus.
		const primary = h('button.button.primary', { 'aria-disabled': isWaiting }, refusal?.remedy?.[0] ?? verb)
		const buttons = [button('Cancel', () => dialog.close()), primary]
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
	const file = h('code', shared.terminal?.file)
	const grant = `user set ${quoted(user ?? '')} --add --publish '$admin/act'`
	const edit = shared.terminal?.has_file
		? [h('p', 'Actions are switched off. Set this key in the section ', h('code', '[admin]'), ' of ', file, ':'), 'actions = true']
		: [h('p', 'Actions are switched off. Create the file ', file, ' with these lines:'), '[admin]\nactions = true']
	const steps = [
		!actions && [edit[0], h('code.command', edit[1])],
		!actions && [h('p', 'Apply the change:'), h('code.command', commandLine('reload'))],
		!levels.includes('act') && [
			h('p', `Give ${user} the right to act`, publishes && ', and to publish to the topics of this filter', ':'),
			h('code.command', commandLine(publishes ? `${grant} --publish '#'` : grant))
		]
	]
	const dialog = /** @type {HTMLDialogElement} */ (byId('dialog'))
	const list = steps.map(step => step && h('li', step))
	const heading = h('h2', { id: 'dialog-title' }, 'Run these steps on the gateway')
	render(dialog, h('form', heading, h('ol.steps', list), h('div.buttons', button('Close', () => dialog.close()))))
	dialog.showModal()
}
