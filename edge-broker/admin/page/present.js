// Decides for all pages whether an answer shows the present. One from another run of the gateway, or from an earlier
// visit to the page, is dropped. One that has grown old greys the page, which then states its age.

import { Refusal, ask, receipts, shared } from './api.js'
import { loading, problem } from './parts.js'

/** Polls renew an answer long before it is this old. */
const LASTS_MS = 10_000

/** The answers that the current drawing shows. @type {{ age_ms: number, isOld: boolean }[]} */
let drawn = []

/** @param {object} answer */
export const ageOf = answer => Date.now() - (receipts.get(answer)?.made_ms ?? 0)

/** @param {object} answer */
export const isOld = (answer, lasts_ms = LASTS_MS) => ageOf(answer) > lasts_ms || receipts.get(answer)?.run !== shared.run

/** The answer, unless it is to be dropped. @template {object} T @param {T | null} answer */
export function current(answer) {
	const receipt = answer && receipts.get(answer)
	return receipt && receipt.run === shared.run && receipt.visit === shared.visit ? answer : null
}

/** The same for an answer that a view is about to show. @template {object} T @param {T | null} answer */
export function shown(answer, lasts_ms = LASTS_MS) {
	const kept = current(answer)
	if (kept) drawn.push({ age_ms: ageOf(kept), isOld: isOld(kept, lasts_ms) })
	return kept
}

/**
 * Makes a view. If it is not current, `age_ms` is the age of its oldest answer.
 * @param {() => Child} view @param {object | null} status Every view shows it. @param {boolean} isCutOff
 */
export function judge(view, status, isCutOff) {
	drawn = status ? [{ age_ms: ageOf(status), isOld: isCutOff || isOld(status) }] : []
	const content = view()
	return { content, age_ms: drawn.some(one => one.isOld) ? Math.max(...drawn.map(one => one.age_ms)) : null }
}

/** The answer to the newest request of one route. @template {keyof Routes} R */
export class Source {
	/** @type {Routes[R] | null} */
	#answer = null
	/** @type {{ refusal: Refusal, visit: number } | null} */
	#refused = null
	#turn = 0

	/** @param {R} route */
	constructor(route, lasts_ms = LASTS_MS) {
		this.route = route
		this.lasts_ms = lasts_ms
	}

	get answer() {
		return current(this.#answer)
	}

	/** @param {object} request */
	async load(request = {}) {
		const [turn, visit] = [++this.#turn, shared.visit]
		const answer = await ask(this.route, request).catch(Refusal.of)
		if (turn !== this.#turn) return
		if (!(answer instanceof Refusal)) [this.#answer, this.#refused] = [answer, null]
		else if (answer.status || !this.answer) [this.#answer, this.#refused] = [null, { refusal: answer, visit }]
	}

	/** Drops the answer, and those that are on their way. */
	forget() {
		this.#turn++
		this.#answer = null
		this.#refused = null
	}

	/** @param {(answer: Routes[R]) => Child} show @param {Child} meanwhile @returns {Child} */
	view(show, meanwhile = loading()) {
		if (this.#refused?.visit === shared.visit) return problem(this.#refused.refusal)
		const answer = shown(this.#answer, this.lasts_ms)
		return answer ? show(answer) : meanwhile
	}
}
