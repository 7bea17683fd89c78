// Logs in as `admin`, and prints the steps that allow its disabled actions. With `is_allowed`, uses the actions.

const assert = require('node:assert/strict')
const { run } = require('./chromium')

run(async ({ url, password, is_allowed }, open) => {
  const page = await open(`${url}#messages`)
  const dialog = page.getByRole('dialog')
  const button = (name, place = page) => place.getByRole('button', { name })
  async function stepsOf(name) {
    assert.ok(await button(name).isDisabled())
    await button('How to allow').click()
    await dialog.waitFor() // Its script loads on demand, and `allTextContents` does not wait.
    const steps = await dialog.locator('.command').allTextContents()
    await button('Close', dialog).click()
    return steps
  }
  async function openClient() {
    await page.getByRole('link', { name: 'Clients' }).click()
    await button('press').click()
  }
  await page.getByLabel('User').fill('admin')
  await page.getByLabel('Password').fill(password)
  await page.keyboard.press('Enter')
  if (!is_allowed) {
    const steps = await stepsOf('Publish…')
    await openClient()
    // Disconnecting needs no right to any topic.
    assert.equal(String(await stepsOf('Disconnect…')), String(steps).replace(" --publish '#'", ''))
    return steps
  }
  await button('Publish…').click()
  await dialog.getByLabel('MQTT topic').fill('lamp')
  await dialog.getByLabel('Payload').fill('on')
  await button('Publish', dialog).click()
  await page.getByText('Published, and stored').waitFor()
  await openClient()
  await button('Disconnect…').click()
  await button('Disconnect', dialog).click()
  await page.getByText('1 client disconnected').waitFor()
})
