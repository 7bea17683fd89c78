// Shows a payload: its fields folded, other text as it is, and anything else in hexadecimal. The gateway finds the fields.

import { h } from './dom.js'
import { bytes } from './format.js'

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

/** The JSON pointer of a field within the one at `outer`. @param {string} outer @param {Field} field */
const pointerOf = (outer, { name }) => (name === undefined ? outer : `${outer}/${name.replaceAll('~', '~0').replaceAll('/', '~1')}`)

/** @param {Field} field @returns {[pointer: string, token: string][]} */
function leaves(field, outer = '') {
	const pointer = pointerOf(outer, field)
	return field.children?.flatMap(child => leaves(child, pointer)) ?? [[pointer, field.token]]
}

/** @param {Content} content @param {PayloadOptions} options */
export function payload({ shown, outline }, options) {
	if (!outline?.root) return plain(shown, options.before?.shown)
	return [outline.partial && plain(shown, undefined), folded(outline.root, options)]
}

/** @param {Bytes} blob @param {Bytes | undefined} before */
function plain(blob, before) {
	if (typeof blob !== 'string') return h('pre.payload', { tabindex: 0 }, dump(blob.hex))
	const isMarked = before !== undefined && before !== blob && blob.length <= MARKED_LETTERS_MAX
	return h('pre.payload', { tabindex: 0 }, isMarked ? h('mark', blob) : blob)
}

/** @param {Field} root @param {PayloadOptions} options */
function folded(root, { chart, isUnfolded, before, encodedBytes }) {
	const earlier = before && new Map(before.outline?.root ? leaves(before.outline.root) : [])

	/** @param {Field} field @param {string} outer @returns {Child} */
	function show(field, outer) {
		const { name, token, number, children } = field
		const pointer = pointerOf(outer, field)
		const label = name !== undefined && h('span.muted', `${name}: `)
		if (children) {
			const summary = h('summary', label, `${token} ${children.length} ${ENDS.get(token)}`)
			const within = children.map(child => show(child, pointer))
			return h('details', { key: pointer, open: isUnfolded || !pointer }, summary, within)
		}
		const text = earlier && earlier.get(pointer) !== token ? h('mark', token) : token
		const props = { type: 'button', title: 'Show as a chart', onclick: () => chart?.(pointer) }
		const hasChart = chart && !encodedBytes && number !== undefined
		return h('div', { key: pointer }, label, hasChart ? h('button.plot', props, text) : text)
	}
	return h('div.payload', show(root, ''))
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
