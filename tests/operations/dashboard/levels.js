// Opens each page at each level, below a path prefix and on a phone, and then uses the actions.

const assert = require('node:assert/strict')
const { proxy, run } = require('./chromium')

/** The address of each page and tab, its level, and a text that only its data brings. */
const places = (hostile) => [
  ['overview', 0, 'No message has been lost'],
  ['clients', 1, hostile],
  ['clients/sessions', 1, hostile],
  ['clients/gone', 1, `${hostile}2`],
  ['clients/devices', 1, 'No firmware devices'],
  ['topics', 1, '_users'],
  ['topics/routes', 1, 'stored'],
  ['topics/groups', 1, 'No Kafka groups'],
  ['gateway', 1, 'admin.sock'],
  ['gateway/users', 1, '$admin/act'],
  ['gateway/users', 1, /4.connections/],
  ['gateway/groups', 1, 'No groups'],
  ['gateway/settings', 1, 'admin.actions'],
  ['gateway/log', 1, 'logs in'],
  ['messages', 2, `${hostile}/x`],
  ['messages/retained', 2, hostile],
]

const go = (page, place) => page.evaluate((hash) => (location.hash = hash), place)
const press = (page, name) => page.getByRole('button', { name }).first().click()
const sees = (page, text) => page.locator('.content, #toast').getByText(text).first().waitFor()

async function tour(page, level, hostile) {
  for (const [place, needed, text] of places(hostile)) {
    const [name, tab] = place.split('/')
    if (tab && level !== needed) continue
    await go(page, place)
    await page.locator(`[data-page=${name}]`).waitFor()
    await sees(page, level >= needed ? text : `$admin/${needed === 1 ? 'view' : 'messages'}`)
    if (level < needed) await sees(page, level ? 'user set viewer --add --subscribe' : 'edge-broker dashboard')
    if (level < needed) assert.ok(!(await page.content()).includes('alert('), place)
    assert.equal(await page.locator('main :is(script, img)').count(), 0, place)
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${place} is too wide`)
  }
  const enabled = page.getByRole('button', { name: /Publish|Clear/, disabled: false })
  assert.equal(await enabled.count(), level === 3 ? 1 : 0)
}

async function logIn(page, user, password) {
  await go(page, 'login')
  await page.getByLabel('User').fill(user)
  await page.getByLabel('Password').fill(password)
  await page.keyboard.press('Enter')
  await page.locator('.account').getByText(user).waitFor()
}

/** Draws the page between a form's submission and the change of the address, as a poll can. */
async function drawAfterSubmit() {
  const { shared } = await import('./api.js')
  addEventListener('submit', () => shared.draw(), { once: true })
}

async function readPayloads(page, hostile) {
  await go(page, 'messages')
  await page.locator('.line', { hasText: hostile }).click()
  assert.equal(await page.locator('.payload').textContent(), hostile)
  await press(page, 'plant/raw')
  await sees(page, /000000\s+ff 41\s+\.A/)
  await page.evaluate(drawAfterSubmit)
  await page.getByLabel('MQTT filter').fill('+/press')
  await page.keyboard.press('Enter')
  await page.locator('.line', { hasText: 'plant/raw' }).waitFor({ state: 'detached' })
  assert.equal(await page.evaluate(() => document.activeElement.name), 'mqtt')
  await press(page, 'plant/press')
  assert.equal(await page.locator('.payload').textContent(), '{ 2 }id: 1724442618569203714bar: 127.0')
  await page.locator('.payload').getByText('127.0').click()
  await page.locator('.series b', { hasText: '127' }).waitFor()
}

async function act(page, hostile) {
  const confirm = (name) => page.getByRole('dialog').getByRole('button', { name }).click()
  await go(page, 'messages')
  await press(page, 'Publish…')
  await page.getByRole('dialog').getByLabel('MQTT topic').fill('lamp')
  await page.getByRole('dialog').getByLabel('Payload').fill('from the page')
  await confirm('Publish')
  await sees(page, 'from the page')
  await go(page, 'messages/retained')
  await press(page, 'Clear these…')
  await page.getByText('Clear 1 retained message?').waitFor()
  await confirm('Clear')
  await sees(page, 'No retained messages')
  await go(page, 'clients')
  await press(page, hostile)
  await page.locator('.chip', { hasText: hostile }).waitFor()
  await press(page, 'Disconnect…')
  await confirm('Disconnect')
  await sees(page, '1 client disconnected')
}

run(async ({ url, host, hostile: raw, passwords }, open) => {
  const hostile = raw.replace('\x1b', '␛')
  const front = await proxy(url, '/gateways/7/')
  const page = await open(front.url, { viewport: { width: 360, height: 740 } })
  await tour(page, 0, hostile)
  assert.equal(await page.locator('.brand strong').textContent(), host)
  for (const [position, user] of ['viewer', 'reader', 'actor'].entries()) {
    await logIn(page, user, passwords[user])
    await tour(page, position + 1, hostile)
  }
  await readPayloads(page, hostile)
  await act(page, hostile)
  await press(page, 'Log out')
  await sees(page, 'This page needs a user')
})
