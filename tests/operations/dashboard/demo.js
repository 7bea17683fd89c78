// Prints the events that the demo's charts mark, the gaps in their lines, and the peak of the backlog.

const { run } = require('./chromium')

/** Resolves with the data of the chart Backlog, when it is next drawn. */
async function nextBacklog() {
  const { Chart } = await import('./chart.js')
  const { set } = Chart.prototype
  return new Promise((resolve) => {
    Chart.prototype.set = function (data) {
      set.call(this, data)
      if (this.about.title === 'Backlog') resolve(data[1])
    }
  })
}

run(async (url, open) => {
  const page = await open(url)
  const backlog = await page.evaluate(nextBacklog)
  const events = await page.locator('.events span').allTextContents()
  return { events: events.join(', '), gaps: backlog.filter((value) => value === null).length, peak: Math.max(...backlog) }
})
