// Shows a payload: JSON folded, other text as it is, and anything else in hexadecimal.
//
// JSON is shown from its own tokens. Parsed, 127.0 would become 127, and large ids would be rounded.

import { h } from './dom.js'
import { bytes } from './format.js'

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]|[^\s,:{}[\]"]+/g
const TOKENS_MAX = 4000
const DEPTH_MAX = 24
/** A longer text is not marked as a whole when it changes. */
const MARKED_LETTERS_MAX = 200
const ENDS = new Map([
	['{', '}'],
	['[', ']']
])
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

/** A part of a payload, for a row. @param {Bytes | null} blob @param {number} whole @param {number} skipped */
export function preview(blob, whole, skipped = 0) {
	if (!whole) return h('span.muted', blob === null ? '(null)' : '(empty)')
	if (pictureKind(blob)) return h('span.muted', `${pictureKind(blob)}, ${bytes(whole)}`)
	return [typeof blob !== 'string' && h('span.muted', 'hex '), skipped > 0 && '…', oneLine(blob), skipped + size(blob) < whole && '…']
}

/** The structure of a payload, unless it is no JSON or too large for that. @param {Bytes} blob */
function parse(blob) {
	if (typeof blob !== 'string') return null
	try {
		JSON.parse(blob)
		const tokens = blob.match(TOKENS) ?? []
		return tokens.length <= TOKENS_MAX ? take(tokens.reverse(), []) : null
	} catch {
		// It is no JSON, or nested too deeply.
		return null
	}
}

/** Takes one value from the end of `tokens`. @param {string[]} tokens @param {string[]} path @returns {Field} */
function take(tokens, path) {
	if (path.length > DEPTH_MAX) throw new RangeError()
	const pointer = path.map(step => `/${step.replaceAll('~', '~0').replaceAll('/', '~1')}`).join('')
	const field = { name: path.at(-1), pointer, token: tokens.pop() ?? '' }
	const end = ENDS.get(field.token)
	if (!end) return field
	const children = []
	while (tokens.at(-1) !== end) {
		/** @type {string} */
		const name = end === '}' ? JSON.parse(tokens.pop() ?? '') : String(children.length)
		children.push(take(tokens, [...path, name]))
	}
	tokens.pop()
	return { ...field, children }
}

/** @param {Field | null} field @returns {[pointer: string, token: string][]} */
const leaves = field => (field ? (field.children?.flatMap(leaves) ?? [[field.pointer, field.token]]) : [])

/** @param {Bytes} blob @param {PayloadOptions} options */
export function payload(blob, { chart, isUnfolded, before, encodedBytes }) {
	if (typeof blob !== 'string') return h('pre.payload', { tabindex: 0 }, dump(blob.hex))
	const root = parse(blob)
	const isMarked = before !== undefined && before !== blob && blob.length <= MARKED_LETTERS_MAX
	if (!root) return h('pre.payload', { tabindex: 0 }, isMarked ? h('mark', blob) : blob)
	const earlier = before === undefined ? null : new Map(leaves(parse(before)))

	/** @param {Field} field @returns {Child} */
	function show({ name, pointer, token, children }) {
		const label = name !== undefined && h('span.muted', `${name}: `)
		if (children) {
			const summary = h('summary', label, `${token} ${children.length} ${ENDS.get(token)}`)
			return h('details', { key: pointer, open: isUnfolded || !pointer }, summary, children.map(show))
		}
		const text = earlier && earlier.get(pointer) !== token ? h('mark', token) : token
		const props = { type: 'button', title: 'Show as a chart', onclick: () => chart?.(pointer) }
		const hasChart = chart && !encodedBytes && /^[-\d]/.test(token)
		return h('div', { key: pointer }, label, hasChart ? h('button.plot', props, text) : text)
	}
	return h('div.payload', show(root))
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
