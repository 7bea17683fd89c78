// A chart of one number in the messages of one MQTT topic, or of one key.
// The gateway reads a part of the log for each answer, so a long range fills from its newest end.

import { Refusal, ask, shared } from './api.js'
import { Chart } from './chart.js'
import { h } from './dom.js'
import { age, exact, stamp } from './format.js'
import { button, choice, problem } from './parts.js'
import { shown } from './present.js'

const POINTS_MAX = 2000
/** After so many further parts of the log, only a click goes on. */
const PARTS_MAX = 32

/** @type {Record<string, number>} */
const RANGES_MS = { hour: 3_600_000, day: 86_400_000, week: 604_800_000 }

/**
 * Keeps both ends, and the lowest and the highest point of each step, as the gateway does within one answer.
 * @param {Point[]} points @param {number} step_ms
 */
function extremes(points, step_ms) {
	/** @type {Map<number, Point[]>} */
	const steps = new Map()
	for (const point of points) {
		const step = Math.floor(point[0] / step_ms)
		const [low, high] = steps.get(step) ?? [point, point]
		steps.set(step, [point[1] < low[1] ? point : low, point[1] >= high[1] ? point : high])
	}
	const chosen = new Set([points[0], points.at(-1), ...[...steps.values()].flat()])
	return points.filter(point => chosen.has(point))
}

/** The points of one range, and the parts of the log that they still lack. */
class Points {
	/** @type {Point[]} */
	all = []
	/** The length of a step, or 0 while every point is there. */
	step_ms = 0
	/** @type {Offsets | undefined} */
	after
	/** @type {Bounds[]} */
	unread = []
	partsLeft = PARTS_MAX
	isDamaged = false
	isBusy = false
	/** @type {Refusal | null} */
	refusal = null
	/** @type {object | null} */
	lastAnswer = null

	/** @param {Bounds} from @param {Routes['messages/series']} answer @param {number} since_ms */
	add(from, answer, since_ms = -Infinity) {
		this.lastAnswer = answer
		if (from.before) {
			this.unread.pop()
			this.partsLeft--
		} else this.after = answer.after
		if (!answer.complete) this.unread.push({ after: from.after, before: answer.before })
		this.isDamaged ||= answer.damaged
		const added = answer.items.reverse()
		const both = from.before ? [...added, ...this.all] : [...this.all, ...added]
		this.all = both.filter(([ms]) => ms >= since_ms).sort((a, b) => a[0] - b[0])
		this.step_ms = Math.max(this.step_ms, answer.step_ms)
		if (this.step_ms) this.all = extremes(this.all, this.step_ms)
		while (this.all.length > POINTS_MAX) this.all = extremes(this.all, (this.step_ms = 2 * this.step_ms || 1))
	}

	/** The part to go on with, if the limit allows one. */
	get next() {
		return this.partsLeft > 0 ? this.unread.at(-1) : undefined
	}

	describe() {
		const { all, step_ms } = this
		const isReading = !this.refusal && (!this.after || this.next)
		const step = step_ms < 1000 ? `${step_ms} ms` : age(step_ms)
		return [
			isReading && 'Reading the log… ',
			all.length > 0 && `Values from ${stamp(all[0][0])} to ${stamp(all[all.length - 1][0])}.`,
			!all.length && this.after && !this.unread.length && 'The log has no values in this range.',
			step_ms > 0 && ` The lowest and the highest of about every ${step} are drawn.`,
			this.isDamaged && ' A damaged part was left out.'
		]
	}
}

export class PayloadChart {
	points = new Points()

	/** @param {Charted} one @param {string} pointer @param {{ since_ms?: number, until_ms?: number }} searched */
	constructor({ timestamp_ms, ...one }, pointer, { since_ms, until_ms }) {
		this.request = { ...one, pointer }
		this.searched = { since_ms, until_ms }
		this.hasTimes = Boolean(since_ms || until_ms)
		const hasMessage = (/** @type {string} */ range) => shared.status.time_ms - timestamp_ms < RANGES_MS[range]
		this.range = (!this.hasTimes && ['day', 'week'].find(hasMessage)) || 'searched'
		const name = pointer.slice(1).replaceAll('~1', '/').replaceAll('~0', '~')
		this.chart = new Chart(one.mqtt || one.key || one.topic, [name], exact, {})
	}

	/** Reads the new messages, and then the parts that are missing, for as long as the chart is shown. */
	async load() {
		const { points, chart } = this
		if (points.isBusy) return
		points.isBusy = true
		const length_ms = RANGES_MS[this.range]
		const times = length_ms ? { since_ms: shared.status.time_ms - length_ms } : this.searched
		// A chart that cannot keep up with new messages does not collect ever more gaps.
		/** @type {Bounds | undefined} */
		let from = points.unread.length > 1 ? points.next : { after: points.after }
		for (; from && chart.node.isConnected; from = points.next) {
			const answer = await ask('messages/series', { ...this.request, ...times, ...from }).catch(Refusal.of)
			points.refusal = answer instanceof Refusal ? answer : null
			if (answer instanceof Refusal || points !== this.points) break
			points.add(from, answer, times.since_ms)
			this.draw()
		}
		points.isBusy = false
		shared.draw()
	}

	draw() {
		const { all } = this.points
		this.chart.set([all.map(([ms]) => ms / 1000), all.map(([, value]) => value)])
		shared.draw()
	}

	/** @param {() => void} close */
	view(close) {
		const { points } = this
		shown(points.lastAnswer)
		const ranges = { hour: 'Hour', day: 'Day', week: 'Week', searched: this.hasTimes ? 'As searched' : 'All' }
		const choose = (/** @type {string} */ range) => {
			Object.assign(this, { range, points: new Points() })
			this.draw()
			this.load()
		}
		const isCut = points.unread.length > 0 && !points.next
		return h(
			'div.card.series',
			h('div.toolbar', choice(ranges, this.range, choose), button('Close', close)),
			this.chart.node,
			h(
				'div.pager',
				h('span', isCut && h('strong', 'Incomplete: a part of this range is not read yet. '), points.describe()),
				isCut && button('Read further', () => ((points.partsLeft = PARTS_MAX), this.load()))
			),
			problem(points.refusal)
		)
	}
}
