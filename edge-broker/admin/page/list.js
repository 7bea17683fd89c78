// A table whose rows the gateway filters, sorts and cuts into pages.

import { Refusal, ask, shared } from './api.js'
import { h } from './dom.js'
import { count, quoted } from './format.js'
import { choice, empty, icon, loading, problem } from './parts.js'

const ROWS = 100

/** The answer to the newest request of one route. @template {keyof Routes} R */
export class Source {
	/** @type {Routes[R] | null} */
	answer = null
	/** @type {Refusal | null} */
	refusal = null
	turn = 0

	/** @param {R} route */
	constructor(route) {
		this.route = route
	}

	/** @param {object} request */
	async load(request = {}) {
		const turn = ++this.turn
		const answer = await ask(this.route, request).catch(Refusal.of)
		if (turn !== this.turn) return
		if (!(answer instanceof Refusal)) [this.answer, this.refusal] = [answer, null]
		else if (answer.status) [this.answer, this.refusal] = [null, answer]
		else if (!this.answer) this.refusal = answer
	}

	/** @param {(answer: Routes[R]) => Child} show */
	view(show) {
		return problem(this.refusal) ?? (this.answer ? show(this.answer) : loading())
	}
}

/** @param {number} total @param {number} skip @param {(skip: number) => void} go */
export function pager(total, skip, go) {
	const step = (/** @type {string} */ name, /** @type {number} */ to) => {
		const isThere = to >= 0 && to < total
		return h('button.button', { type: 'button', 'aria-disabled': !isThere, onclick: () => isThere && go(to) }, name)
	}
	const range = `${count(skip + 1)}–${count(Math.min(total, skip + ROWS))} of ${count(total)}`
	return (
		(total > ROWS || skip > 0) &&
		h('div.pager', h('span', range), step('Previous', skip - ROWS), step('Next', skip + ROWS))
	)
}

/** @template {keyof Rows} R */
export class List {
	filter = ''
	skip = 0
	/** @type {string | null} */
	open = null
	timer = 0

	/** @param {R} route @param {Options<Rows[R]>} options */
	constructor(route, options) {
		this.source = new Source(route)
		this.options = options
		this.sort = options.sort ?? ''
	}

	get page() {
		return /** @type {Page<Rows[R]> | null} */ (this.source.answer)
	}

	async load() {
		await this.source.load({ filter: this.filter, sort: this.sort, skip: this.skip })
		if (this.skip && this.page && this.skip >= this.page.total) return this.change({})
		const open = this.page?.items.find(row => this.options.key(row) === this.open)
		if (open) await this.options.loadDetails?.(open)
	}

	/** @param {ListChange} change */
	change(change) {
		Object.assign(this, { skip: 0 }, change)
		shared.draw()
		clearTimeout(this.timer)
		this.timer = setTimeout(() => this.load().then(shared.draw), 'filter' in change ? 200 : 0)
	}

	command() {
		const pattern = this.filter.includes('*') ? this.filter : `*${this.filter}*`
		return this.options.command(this.filter && ` ${quoted(pattern)}`, this.sort)
	}

	view() {
		const { noun, views, tools, placeholder = `Filter ${noun}` } = this.options
		const oninput = (/** @type {Event} */ event) =>
			this.change({ filter: /** @type {HTMLInputElement} */ (event.target).value })
		const props = { type: 'search', placeholder, 'aria-label': placeholder, value: this.filter, oninput }
		const total = this.page?.total ?? 0
		const bar = h(
			'div.toolbar',
			h('input', { ...props, autocapitalize: 'off', spellcheck: 'false' }),
			views && choice(views, this.sort, sort => this.change({ sort })),
			h('span.total', total > 0 && `${count(total)} ${total === 1 ? noun.slice(0, -1) : noun}`),
			tools?.()
		)
		/** @param {number} skip */
		const go = skip => (scrollTo(0, 0), this.change({ skip }))
		return h(
			'div.card',
			{ key: noun },
			bar,
			this.source.view(() => this.table()),
			pager(total, this.skip, go)
		)
	}

	/** @returns {Child} */
	table() {
		const { columns, noun, none } = this.options
		const rows = this.page?.items ?? []
		if (!rows.length && this.skip) return empty('The list ends here', 'narrow it down with the filter')
		if (!rows.length) return this.filter ? empty(`No ${noun} match`) : empty(`No ${noun}`, none)
		const head = columns.map(([title, , kind, sort]) => {
			const order = sort === this.sort ? (kind?.includes('name') ? 'ascending' : 'descending') : undefined
			const name = sort ? h('button', { type: 'button', onclick: () => this.change({ sort }) }, title) : title
			return h('th', { class: kind, scope: 'col', 'aria-sort': order }, name)
		})
		const body = h(
			'tbody',
			rows.map(row => this.row(row))
		)
		return h('div.table', h('table', { 'aria-label': noun }, h('thead', h('tr', head)), body))
	}

	/** @param {Rows[R]} row */
	row(row) {
		const { columns, details } = this.options
		const key = this.options.key(row)
		const isOpen = key === this.open
		const onclick = () => this.change({ skip: this.skip, open: isOpen ? null : key })
		const opener = (/** @type {Child} */ content) =>
			h('button.opener', { type: 'button', 'aria-expanded': isOpen, onclick }, icon('chevron'), h('span', content))
		const cells = columns.map(([, cell, kind], position) =>
			h('td', { class: kind }, details && !position ? opener(cell(row)) : cell(row))
		)
		const more = isOpen && h('tr.details', { key: `${key}\n` }, h('td', { colspan: columns.length }, details?.(row)))
		return [h('tr', { key, class: isOpen && 'open' }, cells), more]
	}
}
