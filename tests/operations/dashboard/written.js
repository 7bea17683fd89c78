// Clicks each value that offers a chart, and returns it with the number that its chart shows.

const { run } = require('./chromium')

run(async (link, open) => {
  const page = await open(link)
  await page.getByRole('link', { name: 'Messages' }).click()
  const charted = {}
  for (const topic of ['oven', 'lamp', 'node']) {
    await page.locator('.tree a', { hasText: topic }).click()
    const watch = page.locator('.watch', { has: page.locator('.level', { hasText: topic }) })
    await watch.locator('.plot').first().waitFor()
    charted[topic] = []
    for (const value of await watch.locator('.plot').all()) {
      await value.click()
      await page.locator('.series').getByText('Values from').waitFor()
      charted[topic].push([await value.textContent(), await page.locator('.series b').textContent()])
      await page.locator('.series').getByRole('button', { name: 'Close' }).click()
      await page.locator('.series').waitFor({ state: 'detached' })
    }
  }
  return charted
})
