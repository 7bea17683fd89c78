// The small language of the scripts that have several checks, and that order steps from their test.

const fs = require('node:fs')
const { promisify } = require('node:util')

/** Lets the test carry out a step, and waits for the byte by which it says that it has. */
async function order(...words) {
  console.log(JSON.stringify(words))
  const { bytesRead } = await promisify(fs.read)(0, Buffer.alloc(1), 0, 1, null)
  if (!bytesRead) throw new Error(`the test ended at: ${words}`)
}

/** Runs all checks in their order, and names each one that fails. */
async function check(page, checks) {
  const failed = []
  for (const one of checks) await one(page).catch((error) => failed.push(`${one.name}: ${error.stack}`))
  if (failed.length) throw new Error(`\n${failed.join('\n')}`)
}

const go = (page, place) => page.evaluate((hash) => (location.hash = hash), place)

/** Makes the page ask at once, as it does when its tab is shown again. That only saves time. */
const hurry = (page) => page.evaluate(() => document.dispatchEvent(new Event('visibilitychange')))

/** Waits for an element that has this text. */
const sees = (page, selector, hasText) => page.locator(selector, { hasText }).filter({ visible: true }).first().waitFor()

const press = (place, name) => place.getByRole('button', { name }).first().click()

async function logIn(page, user, password) {
  await page.getByLabel('User').fill(user)
  await page.getByLabel('Password').fill(password)
  await page.keyboard.press('Enter')
  await sees(page, '.account', user)
}

module.exports = { check, go, hurry, logIn, order, press, sees }
