// Requests to the gateway, the tab's token, and the state that all pages share.

/** Several gateways may share an origin behind one proxy. */
const TOKEN = `token ${location.pathname}`

/** The gateway's refusal, or the lack of an answer. */
export class Refusal extends Error {
	/** @param {string} message @param {string[]} fix @param {number} status 0 if nothing came. */
	constructor(message, fix = [], status = 0) {
		super(message)
		this.fix = fix
		this.status = status
		/** A button that a dialog offers in place of its own. @type {[string, () => Promise<void>] | null} */
		this.remedy = null
	}

	/** @param {unknown} error */
	static of(error) {
		return error instanceof Refusal ? error : new Refusal(String(error))
	}
}

/** @param {string} route @param {object} request @param {number} timeout_ms */
async function post(route, request, timeout_ms) {
	const options = {
		method: 'POST',
		headers: { 'content-type': 'application/json', 'x-edge-token': sessionStorage.getItem(TOKEN) ?? '' },
		body: JSON.stringify(request),
		signal: AbortSignal.timeout(timeout_ms)
	}
	const response = await fetch(`api/${route}`, options).catch(noAnswer)
	if (response.ok) return response
	const answer = await response.json().catch(noAnswer)
	if (answer?.error) throw new Refusal(answer.error, answer.fix, response.status)
	return noAnswer()
}

/** @returns {never} */
function noAnswer() {
	throw new Refusal('the gateway does not answer')
}

/** The origin of each answer. @type {WeakMap<object, Receipt>} */
export const receipts = new WeakMap()

/** @template {keyof Routes} R @param {R} route @param {object} request @returns {Promise<Routes[R]>} */
export async function ask(route, request = {}) {
	const { visit } = shared
	const response = await post(route, request, route === 'status' ? 6000 : 30_000)
	const answer = await response.json().catch(noAnswer)
	shared.run = response.headers.get('x-edge-run')
	receipts.set(answer, { run: shared.run, visit, made_ms: Date.now() - (answer.age_ms ?? 0) })
	return answer
}

/** A browser never fetches a module again that has failed, so the frame then loads the page anew. @param {string} name */
export const fetchModule = name =>
	import(`./${name}.js`).catch(() => {
		shared.lacksModule = true
		throw new Refusal('this page could not be fetched', ['it loads by itself when the gateway answers'])
	})

/** Megabytes can take minutes on a slow link. @param {string} route @param {object} request */
export async function askBytes(route, request) {
	const response = await post(route, request, 300_000)
	return new Uint8Array(await response.arrayBuffer().catch(noAnswer))
}

/** @param {{ ticket: string } | Texts} proof */
export async function logIn(proof) {
	sessionStorage.setItem(TOKEN, (await ask('login', proof)).token)
}

export const hasToken = () => TOKEN in sessionStorage

export const forgetToken = () => sessionStorage.removeItem(TOKEN)

export const shared = {
	/** The last answer. Pages are not asked for their view before there is one. */
	status: /** @type {Status} */ ({}),
	/** @type {Login} */
	login: { logged_in: false, user: null, levels: [], actions: false, takes_passwords: true },
	/** @type {Terminal | null} */
	terminal: null,
	/** The gateway's process, as the newest answer names it. @type {string | null} */
	run: null,
	/** Counts how often another page or tab was opened. */
	visit: 0,
	lacksModule: false,
	/** The part of the address after `#`, as in `#clients/away?filter=press`. */
	fragment: { page: '', tab: '', query: new URLSearchParams() },
	/** Draws the page again from what is known. */
	draw() {},
	/** Asks the gateway at once, and then draws. */
	refresh() {}
}

/** The time since a moment of the gateway's clock, which may differ from the browser's. @param {number} ms */
export const since = ms => shared.status.time_ms - ms

/** A command line that reaches this gateway. @param {string} words */
export const commandLine = words => `edge-broker ${words}${shared.terminal?.flags ?? ''}`

/** @param {string} path @param {Texts} query */
export function link(path, query = {}) {
	const text = String(new URLSearchParams(Object.entries(query).filter(([, value]) => value)))
	return `#${path}${text && '?'}${text}`
}
