// The payload of the message that is open, which can be copied and downloaded whole.

import { Refusal, ask, askBytes, shared } from './api.js'
import { h } from './dom.js'
import { bytes } from './format.js'
import { act, badge, button, problem } from './parts.js'
import { payload, pictureKind, size } from './payload.js'

const TEXT_BYTES_MAX = 1_000_000
/** A dump has five letters for each byte. */
const DUMP_BYTES_MAX = 64_000
const PICTURE_PIXELS_MAX = 2000

/** The first bytes, as text if they are UTF-8. @param {Uint8Array} data @returns {Bytes} */
function decode(data, textBytes = data.length, hexBytes = textBytes) {
	try {
		const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
		return decoder.decode(data.subarray(0, textBytes), { stream: textBytes < data.length })
	} catch {
		return { hex: Array.from(data.subarray(0, hexBytes), byte => byte.toString(16).padStart(2, '0')).join('') }
	}
}

/** A canvas holds only pixels, and needs no URL for the payload. @param {Blob} blob */
async function paint(blob) {
	const bitmap = await createImageBitmap(blob)
	const scale = Math.min(1, PICTURE_PIXELS_MAX / Math.max(bitmap.width, bitmap.height))
	const canvas = document.createElement('canvas')
	canvas.width = Math.ceil(bitmap.width * scale)
	canvas.height = Math.ceil(bitmap.height * scale)
	canvas.className = 'picture'
	canvas.setAttribute('role', 'img')
	canvas.setAttribute('aria-label', `A picture of ${bitmap.width} × ${bitmap.height} pixels`)
	canvas.getContext('2d')?.drawImage(bitmap, 0, 0, canvas.width, canvas.height)
	bitmap.close()
	return canvas
}

export class OpenedPayload {
	/** @type {Uint8Array<ArrayBuffer> | null} */
	whole = null
	/** @type {HTMLCanvasElement | null} */
	picture = null
	/** @type {Outline | null} */
	outline = null
	isLoading = true
	/** @type {Refusal | null} */
	refusal = null
	/** The payload is described once, because a large one would block the page at each poll. @type {Child} */
	content = null

	/**
	 * @param {object} request Names the message to the gateway. @param {string} name For the downloaded file.
	 * @param {Bytes | null} begins What the list has of it. @param {number} length @param {PayloadOptions} options
	 */
	constructor(request, name, begins, length, options = {}) {
		this.request = request
		this.options = options
		this.name = name
		this.shown = begins ?? ''
		this.length = length
		if (typeof begins === 'string' && size(begins) === length) this.whole = new TextEncoder().encode(begins)
		this.ready = length ? this.load() : null
	}

	async load() {
		const request = { ...this.request, decoded: Boolean(this.options.encodedBytes) }
		if (!this.whole) await this.loadWhole(request)
		if (this.whole && !this.picture) {
			const outline = await ask('messages/outline', request).catch(Refusal.of)
			if (outline instanceof Refusal) this.refusal = outline
			else this.outline = outline
		}
		this.isLoading = false
		shared.draw()
	}

	/** @param {object} request */
	async loadWhole(request) {
		const whole = await askBytes('messages/payload', request).catch(Refusal.of)
		if (whole instanceof Refusal) return void (this.refusal = whole)
		if (pictureKind(decode(whole, 8))) this.picture = await paint(new Blob([whole])).catch(() => null)
		this.shown = this.picture ? decode(whole, 8) : decode(whole, TEXT_BYTES_MAX, DUMP_BYTES_MAX)
		this.whole = whole
		this.length = whole.length
	}

	/** @param {Uint8Array} whole */
	async copy(whole) {
		if (!navigator.clipboard) throw new Refusal('the browser copies only over HTTPS', ['download the payload instead'])
		const content = decode(whole)
		await navigator.clipboard.writeText(typeof content === 'string' ? content : content.hex)
		return `Copied ${bytes(whole.length)}${typeof content === 'string' ? '' : ' in hexadecimal'}.`
	}

	/** The publisher chooses neither the file's type nor its extension. @param {Uint8Array<ArrayBuffer>} whole */
	download(whole, isText = typeof this.shown === 'string') {
		const extension = pictureKind(this.shown)?.toLowerCase() ?? (isText ? 'txt' : 'bin')
		const anchor = document.createElement('a')
		anchor.href = URL.createObjectURL(new Blob([whole], { type: 'application/octet-stream' }))
		anchor.download = `${this.name.replace(/[^\p{L}\p{N}]+/gu, '-').slice(-80)}.${extension}`
		anchor.click()
		setTimeout(() => URL.revokeObjectURL(anchor.href), 60_000)
	}

	async downloadEncoded() {
		this.download(await askBytes('messages/payload', this.request), false)
	}

	view() {
		const { whole, picture, shown, length, refusal } = this
		const { encodedBytes } = this.options
		if (!length) return null
		if (this.isLoading) return h('p.note', { role: 'status' }, `Loading ${bytes(length)}…`)
		this.content ??= picture ?? [
			payload(this, this.options),
			size(shown) < length && h('p.cut', badge('idle', `Cut after ${bytes(size(shown))} of ${bytes(length)}`))
		]
		return [
			problem(refusal),
			this.content,
			encodedBytes ? h('p.note', `Decoded from ${bytes(encodedBytes)} of Sparkplug B.`) : null,
			whole && !picture && pictureKind(shown) && h('p.note', 'The browser cannot decode this picture.'),
			whole &&
				h(
					'div.buttons',
					button('Copy', () => act(() => this.copy(whole))),
					button('Download', () => (encodedBytes ? act(() => this.downloadEncoded()) : this.download(whole)))
				)
		]
	}
}
