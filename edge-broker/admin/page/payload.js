// Shows a payload: JSON folded, other text as it is, and anything else in hexadecimal.
//
// JSON is shown from its own tokens. Parsed, 127.0 would become 127, and large ids would be rounded.

import { h } from './dom.js'
import { bytes } from './format.js'

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]|[^\s,:{}[\]"]+/g
const TOKENS_MAX = 4000
const DEPTH_MAX = 24
const UTF8 = new TextEncoder()

/** @param {Bytes | null} blob */
export const oneLine = blob => (typeof blob === 'string' ? blob : (blob?.hex.replace(/..(?!$)/g, '$& ') ?? ''))

/** The number of bytes that arrived. @param {Bytes | null} blob */
export const size = blob => (typeof blob === 'string' ? UTF8.encode(blob).length : (blob?.hex.length ?? 0) / 2)

/** Only these two kinds are shown as pictures. @param {Bytes | null} blob */
export function pictureKind(blob) {
	const hex = typeof blob === 'string' ? '' : (blob?.hex ?? '')
	if (hex.startsWith('ffd8ff')) return 'JPEG'
	return hex.startsWith('89504e470d0a1a0a') ? 'PNG' : null
}

/** The beginning of a payload, for a row. @param {Bytes | null} blob @param {number} whole */
export function preview(blob, whole) {
	if (!whole) return h('span.muted', blob === null ? '(null)' : '(empty)')
	if (pictureKind(blob)) return h('span.muted', `${pictureKind(blob)}, ${bytes(whole)}`)
	return [typeof blob !== 'string' && h('span.muted', 'hex '), oneLine(blob), size(blob) < whole && '…']
}

/** @param {Bytes} blob @param {((pointer: string) => void) | null} chart Is called for a number that the user chooses. */
export function payload(blob, chart) {
	if (typeof blob !== 'string') return h('pre.payload', dump(blob.hex))
	try {
		JSON.parse(blob)
		const tokens = blob.match(TOKENS) ?? []
		if (tokens.length <= TOKENS_MAX) return h('div.payload', fold(tokens.reverse(), null, [], chart))
	} catch {
		// It is no JSON, or nested too deeply.
	}
	return h('pre.payload', blob)
}

/**
 * Takes one value from the end of `tokens`.
 * @param {string[]} tokens @param {Child} label @param {string[]} path @param {((pointer: string) => void) | null} chart
 * @returns {Child}
 */
function fold(tokens, label, path, chart) {
	if (path.length > DEPTH_MAX) throw new RangeError()
	const token = tokens.pop() ?? ''
	if (token !== '{' && token !== '[') {
		const onclick = () => chart?.(path.map(step => `/${step.replaceAll('~', '~0').replaceAll('/', '~1')}`).join(''))
		const isPlotted = chart && /^[-\d]/.test(token)
		const value = isPlotted ? h('button.plot', { type: 'button', title: 'Show as a chart', onclick }, token) : token
		return h('div', label, value)
	}
	const [end, children] = [token === '{' ? '}' : ']', /** @type {Child[]} */ ([])]
	while (tokens.at(-1) !== end) {
		const name = token === '{' ? JSON.parse(tokens.pop() ?? '') : String(children.length)
		children.push(fold(tokens, h('span.muted', `${name}: `), [...path, name], chart))
	}
	tokens.pop()
	return h('details', { open: path.length < 1 }, h('summary', label, `${token} ${children.length} ${end}`), children)
}

/** @param {string} hex */
function dump(hex) {
	const line = (/** @type {string} */ digits, /** @type {number} */ number) => {
		const pairs = digits.match(/../g) ?? []
		const letters = pairs
			.map(pair => String.fromCharCode(parseInt(pair, 16)))
			.join('')
			.replace(/[^ -~]/g, '.')
		return `${(number * 16).toString(16).padStart(6, '0')}  ${pairs.join(' ').padEnd(47)}  ${letters}`
	}
	return (hex.match(/.{1,32}/g) ?? []).map(line).join('\n')
}
