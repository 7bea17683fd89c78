// Prints the cells of the table of rules and of its warnings, which must also fit a phone.

const assert = require('node:assert/strict')
const { run } = require('./chromium')

run(async ({ link }, open) => {
  const page = await open(link)
  await page.locator('.flow').waitFor()
  await page.evaluate(() => (location.hash = 'gateway/rules'))
  await page.getByText('wrong type').waitFor()
  const cells = (rows) => rows.map((row) => [...row.cells].map((cell) => cell.textContent).join('|'))
  const rows = await page.locator('tbody tr').evaluateAll(cells)
  await page.setViewportSize({ width: 360, height: 740 })
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth))
  return rows.join('\n')
})
