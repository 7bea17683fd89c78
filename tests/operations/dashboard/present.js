// Opens lists again, stalls their requests, hides the tab, withholds a script, and restarts the gateway.

const assert = require('node:assert/strict')
const { run } = require('./chromium')
const { check, go, hurry, logIn, order, sees } = require('./scenario')

/** Lets the script stall the requests to one route, and move the page's clock. */
function takeControl() {
  const { fetch, Date } = window
  const { now } = Date
  window.aheadMs = 0
  Date.now = () => now() + window.aheadMs
  window.stall = (route) => {
    const { promise, resolve } = Promise.withResolvers()
    window.fetch = async (url, options) => (url.endsWith(route) && (await promise), fetch(url, options))
    window.release = () => ((window.fetch = fetch), resolve())
  }
}

const stall = (page, route) => page.evaluate((route) => window.stall(route), route)
const release = (page) => page.evaluate(() => window.release())
const passMinutes = (page, count) => page.evaluate((ms) => (window.aheadMs += ms), count * 60_000).then(() => hurry(page))

async function aListThatIsOpenedAgainHasNoOldRows(page) {
  await go(page, 'clients')
  await sees(page, 'tbody', 'press')
  await go(page, 'overview')
  await sees(page, '.flow', 'Devices')
  await stall(page, 'view/clients')
  await go(page, 'clients')
  await page.getByRole('searchbox').waitFor()
  const rows = await page.locator('tbody tr').count()
  await release(page)
  assert.equal(rows, 0)
}

async function aStalledListIsGreyAndHasItsOwnAge(page) {
  await sees(page, 'tbody', 'press')
  await stall(page, 'view/clients')
  try {
    // An answer that was on its way may still renew the list.
    const isGrey = () => page.locator('main', { hasText: /All is well.*These figures are \d+\smin old/s }).count()
    for (let tries = 0; !(await isGrey()); tries++) {
      assert.ok(tries < 20, 'the list never turns grey')
      const answer = page.waitForResponse('**/api/status')
      await passMinutes(page, 2)
      await (await answer).finished()
      await page.getByRole('heading', { name: 'All is well' }).waitFor()
    }
    await sees(page, '.stale', 'press')
  } finally {
    await release(page)
  }
  await sees(page, '.content:not(.stale)', 'press')
}

async function anExaminationGrowsOld(page) {
  await go(page, 'gateway/doctor')
  await sees(page, 'tbody', 'OK')
  await passMinutes(page, 30)
  await sees(page, '.stale', /Examined 3\d\smin ago/)
}

async function aHiddenTabHasNoVerdictInItsTitle(page) {
  const setHidden = (value) => page.evaluate((value) => void Object.defineProperty(document, 'hidden', { value, configurable: true }), value)
  await page.waitForFunction(() => document.title.includes('All is well'))
  await setHidden(true)
  await hurry(page)
  const title = await page.title()
  await setHidden(false)
  await hurry(page)
  assert.doesNotMatch(title, /All is well/)
}

async function aPageThatCouldNotBeFetchedLoadsByItself(page) {
  await page.route('**/topics.js', (route) => route.abort(), { times: 1 })
  await go(page, 'topics/routes')
  await sees(page, 'tbody', 'disk')
}

run(async ({ url, password }, open) => {
  const page = await open(`${url}#login`)
  page.expected.push('net::ERR_', '401', '503')
  await logIn(page, 'anna', password)
  await page.evaluate(takeControl)

  async function theNewLoginAfterARestartLeadsToTheSameTab() {
    await go(page, 'clients/gone')
    await sees(page, '.content', 'No departures')
    await order('kill')
    await hurry(page)
    await sees(page, 'main', /No answer from the gateway.*old/s)
    await order('start')
    await sees(page, '.login', 'login has ended')
    await logIn(page, 'anna', password)
    await sees(page, '.tabs [aria-current=page]', 'Left or refused')
    await go(page, 'clients')
    await sees(page, '.content', 'No clients')
  }

  await check(page, [
    aListThatIsOpenedAgainHasNoOldRows,
    aStalledListIsGreyAndHasItsOwnAge,
    anExaminationGrowsOld,
    aHiddenTabHasNoVerdictInItsTitle,
    aPageThatCouldNotBeFetchedLoadsByItself,
    theNewLoginAfterARestartLeadsToTheSameTab,
  ])
})
