// Looks for devices and their faults, on a phone.

const assert = require('node:assert/strict')
const { run } = require('./chromium')
const { check, go, hurry, order, press, sees } = require('./scenario')

const PHONE = { viewport: { width: 360, height: 740 } }

async function emptyPagesSayHowToConnect(page) {
  for (const place of ['overview', 'clients', 'topics', 'messages']) {
    await go(page, place)
    await sees(page, `[data-page=${place}] .connect`, /mqtt:\/\/127\.0\.0\.1:\d+.*None needed/)
  }
  await order('shell', await page.locator('.connect .command').textContent())
  await hurry(page)
  await sees(page, '.line', 'home/temp')
  await page.locator('.connect').waitFor({ state: 'detached' })
}

async function theOverviewLeadsToClashesAndRefusals(page) {
  await order('clash')
  async function follow(name, row) {
    await go(page, 'overview')
    await hurry(page)
    await page.locator('.facts div', { hasText: name }).getByRole('link').click()
    await sees(page, 'tbody', row)
    assert.equal(await page.locator('tbody tr').count(), 1)
  }
  await follow('Client id clashes', /twin.*127\.0\.0\.1.*Left 6 times.*same client id/)
  await follow('Connections refused', /rogue.*Refused/)
  await page.getByRole('searchbox').fill('127.0.0.1:')
  await sees(page, 'tbody', 'twin')
}

async function clientsShowTheirAddressesAndOpen(page) {
  await go(page, 'clients')
  await page.locator('tr', { hasText: 'twin' }).getByText('127.0.0.1:').filter({ visible: true }).waitFor()
  await press(page, 'twin')
  await sees(page, '.details', /Protocol.*Buffered/)
}

async function theDeviceThatFloodsComesFirst(page) {
  await order('steady')
  await go(page, 'clients')
  await press(page.locator('thead'), 'In/s')
  // On busy cores, a flood may be over before the page has asked.
  for (let tries = 0; !(await page.locator('tbody tr:first-child', { hasText: 'waterfall' }).count()); tries++) {
    assert.ok(tries < 40, 'the flood never comes first')
    await order('flood')
    const answer = page.waitForResponse('**/api/view/clients')
    await hurry(page)
    await (await answer).finished()
  }
}

async function waitingLeavesOutWhatHasExpired(page) {
  await go(page, 'clients/sessions')
  await sees(page, 'tbody tr', /^displayExpired 2Away.*\D3$/)
}

async function rulesShowTheirReasonsAndWhatHasStopped(page) {
  await go(page, 'gateway/rules')
  await sees(page, '.rules tr', /^act.*Skipped \d/)
  await sees(page, 'tr', /^act\d+ messages? skipped: the output's payload is NULL/)
  await sees(page, '.rules tr', /^old Stopped/)
  await press(page, 'act')
  await sees(page, '.details', /mqtt → topic.*Passed unfiltered/)
}

async function aRefusedLoginIsNotCalledUnreachable(page) {
  await go(page, 'overview')
  await sees(page, '.uplinks .badge', 'Login refused')
}

async function theBacklogHasAllItsDigits(page) {
  await order('backlog')
  await go(page, 'overview')
  const isExact = () => {
    const [card, chart] = ['.uplinks .figure b', '.chart:nth-child(2) b'].map((it) => document.querySelector(it)?.textContent)
    return card === chart && /^\d+\s\d{3}$/.test(card)
  }
  await page.waitForFunction(isExact)
}

run(async ({ link, fleet }, open) => {
  const page = await open(link, PHONE)
  await sees(page, '.account', 'Log out')

  /** The gateway needs some seconds for these, and other checks run meanwhile. */
  async function prepare() {
    for (const step of ['queue', 'remove a rule']) await order(step)
  }

  async function theFleetShowsWhichSiteDiffers() {
    await order('fleet')
    const other = await open(fleet, PHONE)
    await other.locator('tr', { hasText: 'south' }).getByText('differs').filter({ visible: true }).waitFor()
    await other.waitForFunction(() => document.querySelector('table')?.offsetWidth < innerWidth)
    await other.close()
  }

  await check(page, [
    emptyPagesSayHowToConnect,
    prepare,
    theOverviewLeadsToClashesAndRefusals,
    clientsShowTheirAddressesAndOpen,
    theDeviceThatFloodsComesFirst,
    waitingLeavesOutWhatHasExpired,
    rulesShowTheirReasonsAndWhatHasStopped,
    aRefusedLoginIsNotCalledUnreachable,
    theFleetShowsWhichSiteDiffers,
    theBacklogHasAllItsDigits,
  ])
})
