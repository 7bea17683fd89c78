// Opens the link of `init` on another machine: nothing without the password, and the readings with it.

const assert = require('node:assert/strict')
const { run } = require('./chromium')

run(async ({ url, password }, open) => {
  const page = await open(url, { ignoreHTTPSErrors: true })
  page.expected.push('401')
  async function logIn(text) {
    await page.getByLabel('User').fill('admin')
    await page.getByLabel('Password').fill(text)
    await page.locator('form').getByRole('button', { name: 'Log in' }).click()
  }
  await logIn('guess')
  await page.getByText('password is wrong').waitFor()
  assert.ok(!(await page.content()).includes('home/'))
  const search = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{}' }
  assert.equal(await page.evaluate(async (ask) => (await fetch('api/messages/search', ask)).status, search), 401)

  await logIn(password)
  await page.locator('.line', { hasText: /home\/temp.*21\.5/ }).waitFor()
  await page.locator('.line', { hasText: 'home/kitchen/temp' }).last().click()
  await page.locator('.payload').getByText('23.2').click()
  await page.locator('.series b', { hasText: '23.2' }).waitFor()
})
