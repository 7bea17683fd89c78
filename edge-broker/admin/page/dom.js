// Describes elements, and brings the document up to date with as few changes as possible, so that focus, selection
// and scroll positions survive each poll. Strings only ever become text nodes or attribute values.

export class Tag {
	/** @param {string} name @param {Props} props @param {Child} children */
	constructor(name, props, children) {
		this.name = name
		this.props = props
		this.children = children
	}
}

/**
 * `h('a.quiet', { href }, 'text')`. The props may be left out. A prop `key` identifies a row among its siblings.
 * @param {string} selector @param {(Props | Child)[]} rest
 */
export function h(selector, ...rest) {
	const [name, ...classes] = selector.split('.')
	const props = /** @type {Props} */ (rest[0]?.constructor === Object ? rest.shift() : {})
	const all = [...classes, props.class].filter(Boolean).join(' ')
	return new Tag(name, { ...props, class: all || undefined }, /** @type {Child[]} */ (rest))
}

/** Control characters, and those that turn the direction of text, become visible. @param {string} text */
function visible(text) {
	return text.replace(/[^\P{Cc}\n\t]|[\u202a-\u202e\u2066-\u2069]/gu, letter => {
		const code = letter.charCodeAt(0)
		return code < 32 ? String.fromCharCode(0x2400 + code) : `\\u{${code.toString(16)}}`
	})
}

/** The description that each element was made from. @type {WeakMap<Node, Tag>} */
const made = new WeakMap()

/** @param {Tag | undefined} tag */
const identity = tag => (tag ? `${tag.name} ${tag.props.key ?? tag.props.class?.toString().split(' ')[0]}` : '')

/** @param {Node} node */
export function isSelected(node) {
	const selection = getSelection()
	return Boolean(selection && !selection.isCollapsed && selection.containsNode(node, true))
}

/** It is read once for each rendering, because reading it after a change makes the browser lay the page out. */
let hasSelection = false

/** Makes `parent` contain `content`. @param {Element} parent @param {Child} content */
export function render(parent, content) {
	hasSelection = getSelection()?.isCollapsed === false
	fill(parent, content)
}

/** @param {Element} parent @param {Child} content */
function fill(parent, content) {
	/** @type {Map<string, Node[]>} */
	const spare = new Map()
	for (const node of parent.childNodes) {
		if (!made.has(node) && !(node instanceof Text)) continue
		const id = identity(made.get(node))
		if (!spare.get(id)?.push(node)) spare.set(id, [node])
	}
	const flat = /** @type {unknown[]} */ ([content]).flat(20).filter(child => child || child === 0)
	const nodes = flat.map(child => {
		if (child instanceof Node) return child
		if (child instanceof Tag) return update(spare.get(identity(child))?.shift(), child)
		const node = spare.get('')?.shift() ?? new Text()
		const text = visible(String(child))
		if (node.nodeValue !== text && !(hasSelection && isSelected(node))) node.nodeValue = text
		return node
	})
	arrange(parent, nodes)
}

/** Moving a node ends its focus, so the others move around it. @param {Element} parent @param {Node[]} nodes */
function arrange(parent, nodes) {
	const wanted = new Set(nodes)
	for (const node of [...parent.childNodes]) if (!wanted.has(node)) node.remove()
	nodes.forEach((node, position) => {
		if (parent.childNodes[position] === node) return
		if (node.parentNode === parent && (node.contains(document.activeElement) || (hasSelection && isSelected(node)))) {
			while (parent.childNodes[position] !== node) parent.childNodes[position].remove()
		} else {
			parent.insertBefore(node, parent.childNodes[position] ?? null)
		}
	})
}

/**
 * The description that each element is known to match, so that a large one which a view keeps is drawn only once.
 * @type {WeakMap<Node, Tag | null>}
 */
const settled = new WeakMap()

/** @param {Node | undefined} known @param {Tag} tag */
function update(known, tag) {
	if (known && settled.get(known) === tag) return known
	const isSvg = tag.name === 'svg' || tag.name === 'path'
	const space = `http://www.w3.org/${isSvg ? '2000/svg' : '1999/xhtml'}`
	const element = known instanceof Element ? known : document.createElementNS(space, tag.name)
	const before = made.get(element)?.props ?? {}
	for (const name of Object.keys({ ...before, ...tag.props })) {
		const value = tag.props[name]
		if (value === before[name] || name === 'key') continue
		if (name.startsWith('on')) Reflect.set(element, name, value)
		else if (value === undefined || (value === false && !name.startsWith('aria-'))) element.removeAttribute(name)
		else element.setAttribute(name, String(value))
	}
	made.set(element, tag)
	// Selected text keeps its old value.
	settled.set(element, hasSelection ? null : tag)
	fill(element, tag.children)
	return element
}

/** @param {string} id */
export const byId = id => /** @type {HTMLElement} */ (document.getElementById(id))

/** Stops the browser from sending a form, and returns its fields. @param {Event} event */
export function submitted(event) {
	event.preventDefault()
	const fields = new FormData(/** @type {HTMLFormElement} */ (event.currentTarget))
	return /** @type {Texts} */ (Object.fromEntries(fields))
}
