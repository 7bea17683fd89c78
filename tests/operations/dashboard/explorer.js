// The tree of topics and the list beside it. The input names the steps to run.

const assert = require('node:assert/strict')
const { run } = require('./chromium')

/** Waits until the elements of `selector` have exactly these texts, in any order. */
function shows(page, selector, texts) {
  const areShown = ([selector, wanted]) =>
    String([...document.querySelectorAll(selector)].map((one) => one.textContent).sort()) === wanted
  return page.waitForFunction(areShown, [selector, String([...texts].sort())])
}

async function deadLetter(page) {
  assert.equal(await page.locator('.tree .value').textContent(), 'off')
  await shows(page, '.line .value', ['off', 'withheld copy in mqtt-dlton'])
}

async function words(page) {
  const field = page.getByLabel('MQTT filter')
  async function finds(topics) {
    await shows(page, '.tree .level', topics)
    await shows(page, '.line .level', topics)
  }
  const kitchen = ['home/kitchen/temp', 'home/kitchen/temp2']
  await field.pressSequentially('kitchen')
  await finds(kitchen)
  assert.equal(await page.evaluate(() => document.activeElement.value), 'kitchen')
  await page.reload()
  await finds(kitchen)

  // A topic of the tree is exact, and the tree stays narrowed.
  await page.locator('.tree a').first().click()
  await shows(page, '.line .level', ['home/kitchen/temp'])
  await shows(page, '.tree .level', kitchen)
  await page.getByRole('button', { name: 'Show all' }).click()
  await shows(page, '.tree .level', ['home'])

  await field.fill('Lamp küche ')
  await finds(['home/KÜCHE/lamp'])
  await field.fill('home/+/temp')
  await field.press('Enter')
  await shows(page, '.line .level', ['home/kitchen/temp', 'home/hall/temp'])
  await shows(page, '.tree .level', ['home'])

  await page.getByRole('link', { name: 'Retained', exact: true }).click()
  await page.getByRole('searchbox').fill('hall')
  await page.getByRole('link', { name: 'Find topics with' }).click()
  await finds(['home/hall/temp'])
}

async function phone(page) {
  await page.setViewportSize({ width: 360, height: 640 })
  const row = (name) => page.locator('.tree a', { hasText: name })
  assert.match(await row('door').textContent(), /^dooropenretained\d+\s(s|min)$/)
  assert.match(await row('lamp').textContent(), /^lampon\d+\s(s|min)$/)
  await row('door').tap()
  await shows(page, '.line .value', ['open', 'shut'])
  const { y, height } = await page.locator('.line').last().boundingBox()
  assert.ok(y > 0 && y + height < 640, `the list is at ${y}`)
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth))
}

/** Returns the milliseconds from each input until the narrowed tree is drawn. */
async function crowd(page) {
  await page.locator('.tree').getByText(/^10\s000$/).waitFor()
  const times = []
  for (const word of ['kitchen', 'press', 'hall7/', 'press0042', 'temp', 'hall13', 'kitchen']) {
    await page.waitForTimeout(1100)
    times.push(await page.evaluate(timeToNarrow, word))
  }
  await shows(page, '.tree .level', ['plant/kitchen/temp'])
  return times
}

async function timeToNarrow(word) {
  const [input, tree] = [document.querySelector('[name=mqtt]'), document.querySelector('.tree ul')]
  const names = () => String([...tree.querySelectorAll('.level')].map((one) => one.textContent))
  const [before, begun] = [names(), performance.now()]
  input.value = word
  input.dispatchEvent(new Event('input'))
  while (names() === before) await new Promise(requestAnimationFrame)
  await new Promise(requestAnimationFrame)
  return Math.round(performance.now() - begun)
}

run(async ({ link, steps }, open) => {
  const page = await open(link, { hasTouch: true })
  await page.getByText('Log out').waitFor()
  await page.getByRole('link', { name: 'Messages' }).click()
  await page.locator('.tree a').first().waitFor()
  return { deadLetter, words, phone, crowd }[steps](page)
})
