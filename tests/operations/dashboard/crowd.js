// Prints the time from a click on "Clients" until the first 100 of 10,000 clients are drawn.

const { run } = require('./chromium')

run(async ({ link }, open) => {
  const page = await open(link)
  await page.getByText('Log out').waitFor()
  await page.locator('.chart canvas').first().waitFor()
  const ms = await page.evaluate(async () => {
    const begun = performance.now()
    document.querySelector('a[href="#clients"]').click()
    while (document.querySelectorAll('tbody tr').length < 100) await new Promise(requestAnimationFrame)
    await new Promise(requestAnimationFrame)
    return Math.round(performance.now() - begun)
  })
  await page.getByText(/^10\s000 clients$/).waitFor()
  return { ms }
})
