// Measures the first view, and checks the page over time: focus, selection, scrolling, a hidden tab, and silence.

const assert = require('node:assert/strict')
const { proxy, run } = require('./chromium')

async function keepsWhatTheUserHolds(page) {
  await page.getByRole('link', { name: 'Clients' }).press('Enter')
  await page.getByRole('button', { name: 'Next' }).press('Enter')
  await page.getByText('101–120 of 120').waitFor()
  await page.getByRole('searchbox').pressSequentially('press-0')
  await page.getByText('100 clients').waitFor()
  assert.equal(await page.getByRole('searchbox').inputValue(), 'press-0')
  const row = page.getByRole('button', { name: 'press-060' })
  await row.focus()
  await row.selectText()
  const held = () => page.evaluate(() => [document.activeElement.textContent, String(getSelection()).trim(), scrollY])
  const before = await held()
  assert.ok(before[0] === 'press-060' && before[1] === 'press-060' && before[2] > 0, String(before))
  // The rows around it change their order.
  await page.route('**/api/view/clients', async (route) => {
    const response = await route.fetch()
    const json = await response.json()
    json.items = [...json.items.slice(0, 55), ...json.items.slice(55, 66).reverse(), ...json.items.slice(66)]
    await route.fulfill({ json, headers: { 'x-edge-run': response.headers()['x-edge-run'] } })
  })
  await page.locator('tbody tr').nth(55).getByText('press-065').waitFor()
  assert.deepEqual(await held(), before)
  await page.unrouteAll({ behavior: 'wait' })
}

async function greysWithoutAnAnswer(page) {
  page.expected.push('ERR_FAILED')
  await page.route('**/api/**', (route) => route.abort())
  await page.getByText(/These figures are \d+\s(s|min) old/).waitFor()
  await page.locator('.stale').getByText('press-060').waitFor()
  await page.unrouteAll()
  await page.getByRole('heading', { name: 'All is well' }).waitFor()
}

async function restsWhileHidden(page) {
  await page.evaluate(() => Object.defineProperty(document, 'hidden', { value: true }))
  await assert.rejects(page.waitForRequest('**/api/status', { timeout: 3000 }))
}

run(async ({ link }, open) => {
  const [target, ticket] = link.split('#')
  const front = await proxy(target, '/')
  const page = await open(`${front.url}#${ticket}`)
  await page.locator('.chart b', { hasText: 'B' }).waitFor()
  const bytes = front.bytes()
  await page.getByText('All rights').waitFor()
  assert.equal(page.url(), `${front.url}#overview`)
  assert.deepEqual(await page.context().cookies(), [])
  await keepsWhatTheUserHolds(page)
  await greysWithoutAnAnswer(page)
  await restsWhileHidden(page)
  return { first_view_bytes: bytes }
})
