// A table whose rows the gateway filters, sorts and cuts into pages.

import { shared } from './api.js'
import { h } from './dom.js'
import { count, quoted } from './format.js'
import { choice, empty } from './parts.js'
import { Source } from './present.js'
import { openRows, table } from './table.js'

const ROWS = 100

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
	/** Changes when the field for the filter has to be made anew. */
	form = 0
	timer = 0
	/** The address that the filter was last taken from. @type {object | null} */
	fragment = null

	/** @param {R} route @param {Options<Rows[R]>} options */
	constructor(route, options) {
		this.source = new Source(route)
		this.options = options
		this.sort = options.sort ?? ''
	}

	get page() {
		return /** @type {Page<Rows[R]> | null} */ (this.source.answer)
	}

	/** The row that is open. */
	get open() {
		const { key, noun } = this.options
		return this.page?.items.find(row => key(row) === openRows.get(noun))
	}

	/** A link may set the filter. */
	followAddress() {
		const { fragment } = shared
		const filter = fragment === this.fragment ? null : fragment.query.get('filter')
		this.fragment = fragment
		if (filter === null) return
		Object.assign(this, { filter, skip: 0, form: this.form + 1 })
		this.source.forget()
	}

	async load() {
		this.followAddress()
		await this.source.load({ filter: this.filter, sort: this.sort, skip: this.skip })
		if (this.skip && this.page && this.skip >= this.page.total) return this.change({})
		await this.loadMore()
	}

	async loadMore() {
		const [{ more }, { open }] = [this.options, this]
		if (open) await more?.source.load({ filter: more.name(open) })
	}

	/** @param {ListChange} change */
	change(change) {
		Object.assign(this, { skip: 0 }, change)
		shared.draw()
		clearTimeout(this.timer)
		this.timer = setTimeout(() => this.load().then(shared.draw), 'filter' in change ? 200 : 0)
	}

	command() {
		const filter = this.filter.trim()
		const pattern = filter.includes('*') ? filter : `*${filter}*`
		return this.options.command(filter && ` ${quoted(pattern)}`, this.sort)
	}

	view() {
		this.followAddress()
		const { noun, views, tools, placeholder = `Filter ${noun}` } = this.options
		const oninput = (/** @type {Event} */ event) =>
			this.change({ filter: /** @type {HTMLInputElement} */ (event.target).value })
		const props = { type: 'search', placeholder, 'aria-label': placeholder, value: this.filter, oninput }
		const total = this.page?.total ?? 0
		const bar = h(
			'div.toolbar',
			h('input', { ...props, key: this.form, autocapitalize: 'off', spellcheck: 'false' }),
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
		const { columns, noun, none, key, details, more } = this.options
		const rows = this.page?.items ?? []
		if (!rows.length && this.skip) return empty('The list ends here', 'narrow it down with the filter')
		if (!rows.length) return this.filter.trim() ? empty(`No ${noun} match`) : empty(`No ${noun}`, none)
		const onsort = (/** @type {string} */ sort) => this.change({ sort })
		const ontoggle = () => (more?.source.forget(), this.loadMore().then(shared.draw))
		return table(noun, columns, rows, { key, details, sort: this.sort, onsort, ontoggle })
	}
}
