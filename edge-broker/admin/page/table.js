// A table. On a narrow screen it leaves out its wide columns, and each row opens to show them.

import { shared } from './api.js'
import { h } from './dom.js'
import { facts, icon } from './parts.js'

export const narrow = matchMedia('(max-width: 900px)')
narrow.addEventListener('change', () => shared.draw())

/** The key of the open row, by the name of its table. @type {Map<string, string>} */
export const openRows = new Map()

/** @template T @param {string} name @param {Column<T>[]} columns @param {T[]} rows @param {TableOptions<T>} options */
export function table(name, columns, rows, options = {}) {
	const hidden = columns.filter(([, , kind]) => narrow.matches && kind?.includes('wide'))
	const visible = columns.filter(column => !hidden.includes(column))
	const { details, onsort, ontoggle } = options

	/** @param {Column<T>} column */
	function heading([title, , kind, { sort } = {}]) {
		const order = sort && sort === options.sort ? (kind?.includes('name') ? 'ascending' : 'descending') : undefined
		const content = sort ? h('button', { type: 'button', onclick: () => onsort?.(sort) }, title) : title
		return h('th', { class: kind, scope: 'col', 'aria-sort': order }, content)
	}

	/** @param {T} one @param {number} position */
	function row(one, position) {
		const key = options.key?.(one) ?? String(position)
		const opens = Boolean(details) || hidden.length > 0
		const isOpen = opens && openRows.get(name) === key
		function onclick() {
			if (isOpen) openRows.delete(name)
			else openRows.set(name, key)
			ontoggle?.()
			shared.draw()
		}
		const urgent = hidden.filter(([, , , more]) => !isOpen && more?.isUrgent?.(one))
		const first = (/** @type {Child} */ content) => [
			h('button.opener', { type: 'button', 'aria-expanded': isOpen, onclick }, icon('chevron'), h('span', content)),
			urgent.map(([title, cell]) => h('div.urgent', h('span.muted', `${title} `), cell(one)))
		]
		const cells = visible.map(([, cell, kind], at) => h('td', { class: kind }, opens && !at ? first(cell(one)) : cell(one)))
		const more = () => [hidden.length > 0 && facts(hidden.map(([title, cell]) => [title, cell(one)])), details?.(one)]
		return [
			h('tr', { key, class: isOpen && 'open' }, cells),
			isOpen && h('tr.details', { key: `${key}\n` }, h('td', { colspan: visible.length }, more()))
		]
	}

	const head = h('thead', h('tr', visible.map(heading)))
	return h('div.table', h('table', { 'aria-label': name }, head, h('tbody', rows.map(row))))
}
