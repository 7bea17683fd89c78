// Prints the alarms on the Overview of each URL, each as `CODE message fix`.

const { run } = require('./chromium')

run(async (urls, open) => {
  const all = []
  for (const url of urls) {
    const page = await open(url)
    // The page shares a report that is up to two seconds old, and must not miss an alarm that has just begun.
    const { alarms } = await (await fetch(new URL('status', url))).json()
    await page.locator('.flow').waitFor()
    if (url.includes('#ticket')) await page.getByText('Log out').waitFor()
    for (const { code } of alarms) {
      const shown = page.locator('.alarm .code', { hasText: code }).first()
      await shown.waitFor({ timeout: 6000 }).catch(() => 'It has ended meanwhile.')
    }
    const lines = (shown) =>
      shown.map((one) => ['.code', '.message', '.remedy'].map((it) => one.querySelector(it)?.textContent).join(' '))
    all.push(await page.locator('.alarm').evaluateAll(lines))
    await page.close()
  }
  return all
})
