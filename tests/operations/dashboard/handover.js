// Hands one tab from the admin to Anna, who may read only `home/#`, in each way that a login can end.

const assert = require('node:assert/strict')
const { run } = require('./chromium')

const SECRET = 'vault-4711'

run(async ({ url, passwords }, open) => {
  const page = await open(url)
  page.expected.push('401', '403')
  const go = (place) => page.evaluate((hash) => (location.hash = hash), place)
  async function logIn(user) {
    await go('login')
    await page.getByLabel('User').fill(user)
    await page.getByLabel('Password').fill(passwords[user])
    await page.keyboard.press('Enter')
    await page.locator('.account').getByText(user).waitFor()
  }
  async function readAsAdmin() {
    await logIn('admin')
    await go('messages/retained')
    await page.getByText(SECRET).first().waitFor()
    await go('messages')
    await page.locator('.line', { hasText: SECRET }).click()
    await page.locator('.payload', { hasText: SECRET }).waitFor()
  }
  const assertHidden = async () => assert.ok(!/vault|office/.test(await page.content()), await page.content())
  async function readAsAnna() {
    await logIn('anna')
    for (const [place, text] of [
      ['messages', 'home/temp'],
      ['messages/retained', 'home/temp'],
    ]) {
      await go(place)
      await page.locator('[data-page=messages]').waitFor()
      await assertHidden()
      await page.getByText(text).first().waitFor()
      await assertHidden()
    }
  }

  await readAsAdmin()
  await readAsAnna()

  // The gateway ends the login, as it does after 12 hours.
  await readAsAdmin()
  await page.evaluate(async () => void (await (await import('./api.js')).ask('logout')))
  await page.getByText('login has ended').waitFor()
  await assertHidden()
  await readAsAnna()

  await readAsAdmin()
  await go('messages?mqtt=office/%23')
  await page.getByRole('button', { name: 'Log out' }).click()
  await page.getByText('This page needs a user').waitFor()
  assert.equal(new URL(page.url()).hash, '#messages')
  await readAsAnna()
})
