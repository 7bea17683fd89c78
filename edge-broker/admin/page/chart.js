// A chart over time. Its heading shows the newest values, or those under the pointer.

import { h, render } from './dom.js'
import { stamp, time } from './format.js'

const HEIGHT = 140
const FONT = '11px system-ui, sans-serif'
const LINES = [
	{ key: 'first', colour: '--accent' },
	{ key: 'second', colour: '--second', dash: [5, 4] },
	{ key: 'third', colour: '--ok', dash: [2, 3] }
]

/** @param {string} name */
const colour = name => getComputedStyle(document.body).getPropertyValue(name)

const ruler = new OffscreenCanvas(1, 1).getContext('2d')

/** The width of an axis on which these labels fit. @param {uPlot} _plot @param {string[] | null} labels */
function axisWidth(_plot, labels) {
	if (!ruler || !labels) return 54
	ruler.font = FONT
	return Math.max(54, ...labels.map(label => Math.ceil(ruler.measureText(label).width) + 18))
}

/** A range around the values, however little they differ. @type {AxisRange<null>} */
function around(_plot, min, max) {
	if (min === null || max === null) return [0, 1]
	const margin = Math.max((max - min) / 8, Math.abs(max) * 1e-14)
	return min < max ? [min - margin, max + margin] : [min - (Math.abs(min) / 10 || 1), max + (Math.abs(max) / 10 || 1)]
}

/** The times of the data. uPlot's own range for a single point has years. @type {AxisRange<null>} */
function minuteOrMore({ data: [times] }) {
	const last = times.at(-1) ?? 0
	return [Math.min(times[0] ?? 0, last - 60), last]
}

/** The points that no line reaches, unless all are drawn. @param {uPlot} plot @param {number} line @param {boolean} drawsAll */
function lonePoints(plot, line, drawsAll) {
	const [times, values] = [plot.data[0], plot.data[line]]
	const has = (/** @type {number} */ at) => typeof values[at] === 'number'
	const x = (/** @type {number} */ at) => plot.valToPos(times[at] ?? 0, 'x', false)
	const isSpeck = x(times.length - 1) - x(0) < 3
	return drawsAll ? null : [...values.keys()].filter(at => has(at) && (isSpeck || !(has(at - 1) || has(at + 1))))
}

export class Chart {
	/** Seconds, and then the values of each line. @type {Series} */
	data = [[]]
	/** The seconds of events, which are drawn as numbered lines. @type {number[]} */
	marks = []
	/** @type {uPlot | null} */
	plot = null
	node = document.createElement('figure')
	caption = document.createElement('figcaption')
	area = document.createElement('div')

	/**
	 * @param {string} title @param {string[]} names One for each line. @param {Format} format
	 * @param {{ axis?: Format, top?: number }} scale With `top`, the axis runs from 0 to at least that.
	 */
	constructor(title, names, format, scale) {
		this.about = { title, names, format, ...scale }
		this.node.className = 'chart'
		this.area.setAttribute('aria-hidden', 'true')
		this.node.append(this.caption, this.area)
		new ResizeObserver(() => requestAnimationFrame(() => this.draw())).observe(this.area)
		matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => this.plot?.redraw(false, true))
	}

	/** @param {Series} data */
	set(data) {
		this.data = data
		this.plot?.setData(data)
		this.describe()
	}

	draw() {
		const size = { width: this.area.clientWidth, height: HEIGHT }
		if (!size.width) return
		if (this.plot) this.plot.setSize(size)
		else this.plot = new uPlot({ ...size, ...this.options() }, this.data, this.area)
	}

	describe() {
		const { title, names, format } = this.about
		const pointed = this.plot?.cursor.idx
		const position = pointed ?? this.data[0].length - 1
		const values = names.map((name, line) => {
			const value = this.data[line + 1]?.[position]
			const key = names.length > 1 && h('i', { class: LINES[line].key })
			return h('span', key, h('b', typeof value === 'number' ? format(value) : '–'), ` ${name}`)
		})
		const when = typeof pointed === 'number' && time((this.data[0][pointed] ?? 0) * 1000)
		render(this.caption, [h('h3', title, h('span.muted', when)), h('div.values', values)])
	}

	/** @param {uPlot} plot */
	drawMarks(plot) {
		const { ctx, bbox } = plot
		const pixel = devicePixelRatio
		ctx.save()
		ctx.fillStyle = colour('--warn')
		ctx.font = `${11 * pixel}px system-ui, sans-serif`
		ctx.textAlign = 'left'
		ctx.textBaseline = 'top'
		this.marks.forEach((second, position) => {
			const x = Math.round(plot.valToPos(second, 'x', true))
			ctx.fillRect(x, 0, pixel, bbox.top + bbox.height)
			ctx.fillText(String(position + 1), x + 3 * pixel, 0)
		})
		ctx.restore()
	}

	options() {
		const { names, format, axis = format, top } = this.about
		const common = { stroke: () => colour('--muted'), font: FONT, ticks: { show: false } }
		/** @type {TickLabels} */
		const times = (_plot, ticks, _axis, _space, step) =>
			ticks.map(s => {
				const text = stamp(s * 1000)
				return step >= 86_400 || text.endsWith('00:00:00') ? text.slice(5, 10) : text.slice(11, step < 60 ? 19 : 16)
			})
		/** @type {TickLabels} */
		const values = (_plot, ticks) => ticks.map(tick => axis(tick))
		/** @type {AxisRange} */
		const fromZero = (_plot, _min, max) => [0, Math.max((max ?? 0) * 1.15, top ?? 0)]
		const line = (/** @type {string} */ _name, /** @type {number} */ position) => ({
			stroke: () => colour(LINES[position].colour),
			fill: top && !position ? () => colour('--fill') : undefined,
			dash: LINES[position].dash,
			width: 1.6,
			points: { size: 6, space: 40, fill: () => colour(LINES[position].colour), filter: lonePoints }
		})
		return {
			legend: { show: false },
			padding: [8, 26, 0, 0],
			cursor: { y: false, drag: { x: false, y: false } },
			scales: { x: { range: minuteOrMore }, y: { range: top ? fromZero : around } },
			series: [{}, ...names.map(line)],
			axes: [
				{ ...common, grid: { show: false }, size: 28, gap: 8, space: 70, values: times },
				{ ...common, grid: { stroke: () => colour('--line'), width: 1 }, size: axisWidth, space: 26, values }
			],
			hooks: { setCursor: [() => this.describe()], draw: [this.drawMarks.bind(this)] }
		}
	}
}
