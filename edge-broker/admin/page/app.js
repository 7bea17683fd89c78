// The frame of all pages: navigation, the verdict, the login, and the poll every two seconds.

import { Refusal, ask, commandLine, fetchModule, forgetToken, hasToken, logIn, shared } from './api.js'
import { byId, h, render, submitted } from './dom.js'
import { age, quoted } from './format.js'
import * as overview from './overview.js'
import { button, capital, field, icon, loading, problem, prose } from './parts.js'
import { isOld, judge } from './present.js'

const POLL_MS = 2000

/** Tells the next load of the page that the login has ended by itself. */
const ENDED = `ended ${location.pathname}`

/** The time at which the page last loaded itself for a missing script. It waits before it does so again. */
const RELOADED = `reloaded ${location.pathname}`
const RELOAD_PAUSE_MS = 15_000

/** The level that each page needs. @type {Map<string, Level | null>} */
const PAGES = new Map([
	['overview', null],
	['clients', 'view'],
	['topics', 'view'],
	['messages', 'messages'],
	['gateway', 'view']
])

/** @type {Record<Status['verdict']['degree'], [Tone, string]>} */
const VERDICTS = {
	ok: ['ok', 'All is well'],
	degraded: ['warn', 'Needs attention'],
	'not-storing': ['bad', 'Not storing messages']
}

/** @type {Map<string, Part>} */
const loaded = new Map([['overview', overview]])
/** The pages that wait for an answer. @type {Set<string>} */
const busy = new Set()
/** The reason why the last poll failed. @type {Refusal | null} */
let failure = null
/** @type {Refusal | null} */
let loginRefusal =
	ENDED in sessionStorage
		? new Refusal('your login has ended', ['that happens after 12 hours, at a restart, or when the user is changed'])
		: null
sessionStorage.removeItem(ENDED)
let isLoggingIn = false
let isDiscarded = false
/** The last answer to a poll. @type {Routes['status'] | null} */
let answered = null
let [timer, turn] = [0, 0]

/** @param {string} page */
function isLocked(page) {
	const level = PAGES.get(page)
	return page === 'login' || Boolean(level && !shared.login.levels.includes(level))
}

/**
 * Blanks the page and loads it anew, so that no module, dialog or pending request keeps anything of
 * one login for the next.
 * @param {string} fragment
 */
function discard(fragment) {
	isDiscarded = true
	document.body.replaceChildren()
	history.replaceState(null, '', `#${fragment}`)
	location.reload()
}

/** The address without its filters and search words, which belong to the login. */
function place() {
	const { page, tab } = shared.fragment
	return tab ? `${page}/${tab}` : page
}

function endLogin() {
	forgetToken()
	discard(place())
}

/** Whether it is time to fetch a missing script by loading the page again. */
function mayReload() {
	if (!shared.lacksModule || Math.abs(Date.now() - Number(sessionStorage.getItem(RELOADED))) < RELOAD_PAUSE_MS) return false
	sessionStorage.setItem(RELOADED, String(Date.now()))
	return true
}

async function poll() {
	clearTimeout(timer)
	const own = ++turn
	const answer = await ask('status').catch(Refusal.of)
	if (own !== turn || isDiscarded) return
	failure = answer instanceof Refusal ? answer : null
	if (!(answer instanceof Refusal)) {
		// A new version brings new scripts.
		if (answered && answer.status.version !== shared.status.version) return location.reload()
		if (!answer.login.logged_in && !isLoggingIn && hasToken()) {
			sessionStorage.setItem(ENDED, '')
			return endLogin()
		}
		const isLost = (/** @type {Level} */ level) => !answer.login.levels.includes(level)
		if (!isLoggingIn && shared.login.levels.some(isLost)) return discard(place())
		if (mayReload()) return location.reload()
		Object.assign(shared, answer)
		answered = answer
		loadPage()
	}
	timer = setTimeout(() => document.hidden || poll(), POLL_MS)
	draw()
}

async function loadPage() {
	const { page } = shared.fragment
	if (isLocked(page) || !shared.status.node || busy.has(page)) return
	busy.add(page)
	const fragment = shared.fragment
	try {
		if (!loaded.has(page)) loaded.set(page, (await fetchModule(page)).default)
		await loaded.get(page)?.load()
	} catch (error) {
		if (loaded.has(page)) throw error
		const view = () => problem(Refusal.of(error))
		loaded.set(page, { load: async () => {}, view, command: () => '' })
	} finally {
		busy.delete(page)
	}
	draw()
	if (fragment !== shared.fragment) loadPage()
}

/** @param {Parameters<typeof logIn>[0]} proof */
async function enter(proof) {
	isLoggingIn = true
	draw()
	loginRefusal = (await logIn(proof).catch(Refusal.of)) ?? null
	const page = shared.fragment.page
	// A page that is opened with a ticket holds nothing yet.
	if (!loginRefusal && answered) {
		// A link that was opened before the login still leads to its target.
		const target = shared.login.logged_in ? place() : location.hash.slice(1)
		return discard(page === 'login' ? 'overview' : target)
	}
	if (loginRefusal && !isLocked(page)) location.replace('#login')
	await poll()
	isLoggingIn = false
	draw()
}

async function leave() {
	document.body.replaceChildren()
	isDiscarded = true
	await ask('logout').catch(() => null)
	endLogin()
}

function navigate() {
	const ticket = location.hash.match(/^#ticket=(.*)/)?.[1]
	if (ticket) history.replaceState(null, '', '#overview')
	const [path, query] = location.hash.slice(1).split('?')
	const [name, tab = ''] = path.split('/')
	const page = PAGES.has(name) || name === 'login' ? name : 'overview'
	if (page !== shared.fragment.page) scrollTo(0, 0)
	if (page !== shared.fragment.page || tab !== shared.fragment.tab) shared.visit++
	shared.fragment = { page, tab, query: new URLSearchParams(query) }
	if (ticket) return enter({ ticket })
	if (!answered) return poll()
	loadPage()
	draw()
}

function header() {
	const { status, login, fragment } = shared
	const item = (/** @type {string} */ page) =>
		h(
			'a',
			{ href: `#${page}`, 'aria-current': page === fragment.page && 'page' },
			capital(page),
			answered && isLocked(page) && icon('lock')
		)
	const account = login.logged_in
		? [h('span.muted', login.user ?? 'All rights'), button('Log out', leave)]
		: answered && h('a.button', { href: '#login' }, 'Log in')
	return h(
		'header',
		h(
			'div.bar',
			h(
				'div.brand',
				h('img', { src: 'icon.svg', alt: '' }),
				h('strong', status.title || 'edge-broker'),
				h('span.muted', status.members?.find(one => one.is_self)?.name)
			),
			h('nav.pages', { 'aria-label': 'Pages' }, [...PAGES.keys()].map(item)),
			h('div.account', account)
		)
	)
}

/** @returns {[Tone, string, Child]} */
function verdict() {
	const { status } = shared
	if (failure) {
		const why = failure.status
			? [capital(failure.message), '. ', prose(failure.fix.join('; '))]
			: 'This page keeps trying.'
		return ['idle', 'No answer from the gateway', why]
	}
	if (!answered || isOld(answered)) return ['idle', 'Connecting…', '']
	// The rest repeats an alarm that is listed anyway.
	const text = capital(status.verdict.text.split(' Also: ')[0])
	return status.node ? [...VERDICTS[status.verdict.degree], text] : ['idle', 'Starting', text]
}

function loginForm() {
	const { login, fragment } = shared
	const level = PAGES.get(fragment.page)
	const onsubmit = (/** @type {Event} */ event) => (proof => isLoggingIn || enter(proof))(submitted(event))
	const needs =
		level &&
		h(
			'p',
			login.logged_in ? 'Your user lacks the right ' : 'This page needs a user with the right ',
			h('code', `$admin/${level}`),
			'.'
		)
	const fields = [
		field('User', { name: 'user', autocomplete: 'username', required: true }),
		field('Password', { name: 'password', type: 'password', autocomplete: 'current-password', required: true }),
		h('button.button.primary', { 'aria-disabled': isLoggingIn }, isLoggingIn ? 'Checking…' : 'Log in')
	]
	const unsafe = h(
		'p',
		'Passwords need HTTPS (',
		h('code', 'admin.cert_file'),
		'), and this connection is not encrypted. A reverse proxy has to connect to the gateway with HTTPS, too.'
	)
	const user = login.user && quoted(login.user)
	const [purpose, command] =
		user && level
			? ['To grant it', commandLine(`user set ${user} --add --subscribe '$admin/${level}'`)]
			: ['For a link that needs no password', commandLine('dashboard')]
	return h(
		'form.card.login',
		{ onsubmit, key: login.user ?? '' },
		h('h2', login.logged_in ? 'Log in as another user' : 'Log in'),
		needs,
		h('p', `${purpose}, run this on the gateway:`),
		h('code.command', command),
		problem(loginRefusal),
		login.takes_passwords ? fields : unsafe
	)
}

function draw() {
	if (isDiscarded) return
	const { page } = shared.fragment
	const [tone, word, sentence] = verdict()
	const part = shared.status.node && !isLocked(page) ? loaded.get(page) : undefined
	const waiting = () => (shared.status.node && isLocked(page) ? loginForm() : !failure && loading())
	const { content, age_ms } = judge(() => part?.view() ?? waiting(), answered, Boolean(failure))
	const toAlarms =
		page !== 'overview' && tone !== 'idle' && shared.status.alarms?.length > 0 && h('a', { href: '#overview' }, 'What to do')
	// A hidden tab does not poll, so its title has no verdict.
	document.title = `${document.hidden ? '' : `${word} · `}${shared.status.title || 'edge-broker'}`
	render(byId('app'), [
		header(),
		h(
			'main',
			h(
				'div.verdict',
				{ class: `${tone} ${page === 'overview' ? 'large' : ''}` },
				icon(tone),
				h('div', h('h1', { 'aria-live': 'polite' }, word), h('p', sentence)),
				toAlarms
			),
			h('div.content', { key: page, class: age_ms !== null && 'stale', 'data-page': page }, content),
			part && age_ms !== null && h('p.age', `These figures are ${age(age_ms)} old.`)
		),
		h(
			'footer',
			h('span', part && ['The same in a terminal: ', h('code', part.command())]),
			h('span', answered && `edge-broker ${shared.status.version}`)
		)
	])
}

Object.assign(shared, { draw, refresh: poll })
addEventListener('hashchange', navigate)
// The browser may have kept this page for its Back button while the login ended in a later one.
addEventListener('pageshow', event => event.persisted && discard(location.hash.slice(1)))
document.addEventListener('visibilitychange', () => (draw(), document.hidden || poll()))
navigate()
draw()
