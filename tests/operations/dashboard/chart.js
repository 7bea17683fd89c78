// Charts six days of readings over each range, and then over a log that has no end.

const assert = require('node:assert/strict')
const { run } = require('./chromium')

/** Makes the data that the page last drew visible to this script. */
async function watchCharts() {
  const { Chart } = await import('./chart.js')
  const { set } = Chart.prototype
  Chart.prototype.set = function (data) {
    set.call(this, (window.drawn = data))
  }
}

/**
 * Answers the chart's requests as if the log had no end, and returns a function that undoes this.
 * It runs in the page, because a request that Playwright intercepts takes up to a second on busy cores.
 * Each answer waits for a timer, or the page would draw all of them within one click and block its polls.
 */
async function pretendEndlessLog() {
  const { shared } = await import('./api.js')
  const { fetch } = window
  const before = { frame: 1e9, partition: { topic: '0'.repeat(32), partition: 0 }, offset: 0 }
  const endless = { items: [], before, after: { mqtt: [1e9] }, step_ms: 0 }
  window.fetch = async (url, options) => {
    if (!url.endsWith('/series')) return fetch(url, options)
    await new Promise((resume) => setTimeout(resume))
    return Response.json({ ...endless, complete: 'after' in JSON.parse(options.body) }, { headers: { 'x-edge-run': shared.run } })
  }
  return () => void (window.fetch = fetch)
}

run(async (link, open) => {
  const page = await open(link)
  const press = (name) => page.locator('.series').getByRole('button', { name }).click()
  const sees = (text) => page.locator('.series').getByText(text).waitFor()
  async function shows(hours, low, high) {
    await sees(/^Values from/)
    const [times, values] = await page.evaluate(() => window.drawn)
    assert.equal(Math.round((times.at(-1) - times[0]) / 3600), hours)
    assert.deepEqual([Math.min(...values), Math.max(...values)], [low, high])
    assert.ok(times.length <= 2000, `${times.length} points`)
  }
  await page.getByRole('link', { name: 'Messages' }).click()
  await page.locator('.line').first().click()
  await page.evaluate(watchCharts)
  await page.locator('.payload').getByText('20.00').click()
  await shows(24, -5, 70)
  await press('Week')
  await shows(144, -5, 99)
  await sees('The lowest and the highest')
  await press('Hour')
  await shows(1, 20, 40)

  const restore = await page.evaluateHandle(pretendEndlessLog)
  await press('Day')
  await sees('Incomplete')
  await restore.evaluate((undo) => undo())
  await press('Read further')
  await shows(24, -5, 70)
})
