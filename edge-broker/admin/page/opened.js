// The payload of the message that is open, which can be copied and downloaded whole.

import { Refusal, askBytes, shared } from './api.js'
import { h } from './dom.js'
import { bytes } from './format.js'
import { act, badge, button, problem } from './parts.js'
import { payload, pictureKind, size } from './payload.js'

const SHOWN_BYTES_MAX = 1_000_000
const PICTURE_PIXELS_MAX = 2000

/** Text if the bytes are UTF-8. @param {Uint8Array} data @param {boolean} isCut @returns {Bytes} */
function decode(data, isCut = false) {
	try {
		return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(data, { stream: isCut })
	} catch {
		return { hex: Array.from(data, byte => byte.toString(16).padStart(2, '0')).join('') }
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
	/** @type {Refusal | null} */
	refusal = null

	/**
	 * @param {object} request Names the message to the gateway. @param {string} name For the downloaded file.
	 * @param {Bytes | null} begins What the list has of it. @param {number} length
	 */
	constructor(request, name, begins, length) {
		this.name = name
		this.shown = begins ?? ''
		this.length = length
		if (typeof begins === 'string' && size(begins) === length) this.whole = new TextEncoder().encode(begins)
		else if (length) this.load(request).then(shared.draw)
	}

	/** @param {object} request */
	async load(request) {
		const whole = await askBytes('messages/payload', request).catch(Refusal.of)
		if (whole instanceof Refusal) return void (this.refusal = whole)
		if (pictureKind(decode(whole.subarray(0, 8)))) this.picture = await paint(new Blob([whole])).catch(() => null)
		const end = this.picture ? 8 : SHOWN_BYTES_MAX
		this.shown = decode(whole.subarray(0, end), whole.length > end)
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
	download(whole) {
		const extension = pictureKind(this.shown)?.toLowerCase() ?? (typeof this.shown === 'string' ? 'txt' : 'bin')
		const anchor = document.createElement('a')
		anchor.href = URL.createObjectURL(new Blob([whole], { type: 'application/octet-stream' }))
		anchor.download = `${this.name.replace(/[^\p{L}\p{N}]+/gu, '-').slice(-80)}.${extension}`
		anchor.click()
		setTimeout(() => URL.revokeObjectURL(anchor.href), 60_000)
	}

	/** @param {((pointer: string) => void) | null} chart */
	view(chart) {
		const { whole, picture, shown, length, refusal } = this
		if (!length) return null
		if (!whole && !refusal) return h('p.note', { role: 'status' }, `Loading ${bytes(length)}…`)
		const isCut = !picture && size(shown) < length
		return [
			problem(refusal),
			picture ?? payload(shown, chart),
			isCut && h('p.cut', badge('idle', `Cut after ${bytes(size(shown))} of ${bytes(length)}`)),
			whole && !picture && pictureKind(shown) && h('p.note', 'The browser cannot decode this picture.'),
			whole &&
				h(
					'div.buttons',
					button('Copy', () => act(() => this.copy(whole))),
					button('Download', () => this.download(whole))
				)
		]
	}
}
