// The newest payload of the chosen MQTT topic, whole and kept current, with the fields that have changed.

import { Refusal, ask, shared, since } from './api.js'
import { h } from './dom.js'
import { age, bytes, stamp } from './format.js'
import { OpenedPayload } from './opened.js'
import { problem } from './parts.js'
import { shown } from './present.js'

export const UNSTORED = 'Its route delivers messages with QoS 0 without storing them.'

export class Watch {
	/** @type {Routes['messages/last'] | null} */
	answer = null
	/** @type {OpenedPayload | null} */
	payload = null
	/** @type {Refusal | null} */
	refusal = null
	isBusy = false

	/** @param {string} mqtt @param {(one: Charted, pointer: string) => void} chart */
	constructor(mqtt, chart) {
		this.mqtt = mqtt
		this.chart = chart
	}

	/** Does not wait for a long payload. */
	async load() {
		if (this.isBusy) return
		this.isBusy = true
		const answer = await ask('messages/last', { mqtt: this.mqtt }).catch(Refusal.of)
		this.refusal = answer instanceof Refusal && answer.status ? answer : null
		if (answer instanceof Refusal) this.isBusy = false
		else this.show(answer).finally(() => (this.isBusy = false))
	}

	/** The old payload stays until the new one has arrived. @param {Routes['messages/last']} answer */
	async show(answer) {
		const isKnown = JSON.stringify(answer.last) === JSON.stringify(this.answer?.last) && !this.payload?.refusal
		const payload = isKnown ? this.payload : answer.last && this.open(answer.last)
		if (this.payload) await payload?.ready
		Object.assign(this, { answer, payload })
		shared.draw()
		await payload?.ready
	}

	/** @param {LastMessage} last */
	open({ place, value, value_bytes, encoded_bytes, timestamp_ms }) {
		const { mqtt } = this
		const charted = { topic: place.topic ?? '', mqtt, key: '', withheld: false, timestamp_ms }
		const chart = (/** @type {string} */ pointer) => this.chart(charted, pointer)
		const last = this.payload ?? undefined
		const before = last?.refusal ? last.options.before : last && { shown: last.shown, outline: last.outline }
		return new OpenedPayload(place, mqtt, value, value_bytes, { chart, isUnfolded: true, before, encodedBytes: encoded_bytes })
	}

	view() {
		const answer = shown(this.answer)
		const last = answer?.last
		if (!last && !answer?.unstored) return problem(this.refusal)
		const about = last && [age(since(last.timestamp_ms)), ' ago, ', bytes(last.encoded_bytes ?? last.value_bytes)]
		return h(
			'section.card.watch',
			{ 'aria-label': 'Newest message' },
			h('div.toolbar', h('h2.level', this.mqtt), last && h('time.muted', { title: stamp(last.timestamp_ms) }, about)),
			h(
				'div.opened',
				problem(this.refusal),
				answer?.unstored && h('p.note', h('span.tag.warn', 'not stored'), ' ', UNSTORED, last && ' A newer one may exist.'),
				last && (this.payload?.view() ?? h('p.note', 'The payload is empty.'))
			)
		)
	}
}
