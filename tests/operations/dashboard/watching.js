// Anna, who may read and write only `home/#`, watches values and clears retained messages.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const { run } = require('./chromium')
const { check, go, hurry, logIn, order, press, sees } = require('./scenario')

const SENSOR = 'home/porch/SENSOR'
const WATCH = '[aria-label="Newest message"]'

/** The values come after more text than a list has of a payload. */
const reading = (Temperature) => JSON.stringify({ Note: 'n'.repeat(1100), AM2301: { Temperature, Humidity: 40 } })

const choose = (page, mqtt) => go(page, `messages?${new URLSearchParams({ mqtt })}`)

async function aChosenTopicIsWholeUnfoldedAndCurrent(page) {
  await order('publish', SENSOR, reading(21.5))
  await hurry(page)
  await page.locator('.tree a', { hasText: SENSOR }).click()
  await sees(page, `${WATCH} .plot`, '21.5')
  assert.equal(await page.locator('mark').count(), 0)
  await page.locator('.line').click()
  await order('publish', SENSOR, reading(22.5))
  await sees(page, `${WATCH} .plot`, '22.5')
  assert.deepEqual(await page.locator('mark').allTextContents(), ['22.5'])
}

async function aWordFindsTheNamesOfFields(page) {
  await order('publish', 'home/note', '{"text":"humidity"}')
  await go(page, 'messages')
  await sees(page, '.line', 'home/note')
  await page.getByLabel('MQTT filter').fill(' HUMID ')
  await sees(page, '.tree', /^1 topic with.*home\/porch\/SENSOR…"Humidity":40/)
  await sees(page, '.results .total', '2 messages')
  await order('publish', 'home/bath', '{"humidity":70}')
  await hurry(page)
  await sees(page, '.line', 'home/bath')
  assert.doesNotMatch(await page.content(), /office/)
}

async function filtersIgnoreCaseAndSpaces(page) {
  await go(page, 'clients')
  await page.getByRole('searchbox').fill('nobody')
  await sees(page, '.content', 'No clients match')
  await page.getByRole('searchbox').fill(' dEV ')
  await sees(page, 'tbody', 'Device')
}

async function aCameraIsShownOrMarkedAsNotStored(page) {
  await order('publish', 'home/cam/yard', 'of yesterday')
  await order('snapshot', 'home/cam/yard', 'of today')
  await order('snapshot', 'home/door/bell', 'in memory')
  await go(page, 'messages?words=home')
  await sees(page, '.tree li', /yard.*of yesterday.*not stored/)
  await sees(page, '.tree li', /home\/cam\/#.*not stored/)
  await page.locator('.tree a', { hasText: 'in memory' }).click()
  await sees(page, `${WATCH} .payload`, 'in memory')
  await choose(page, 'home/cam/gate')
  await sees(page, WATCH, /gate.*not stored/)
}

/** Notes the labels of the chart's axis with their left ends. */
function watchCanvas() {
  const context = CanvasRenderingContext2D.prototype
  const { fillText } = context
  window.labels = new Map()
  context.fillText = function (text, x, y) {
    if (this.textAlign === 'right') window.labels.set(text, x - this.measureText(text).width)
    fillText.call(this, text, x, y)
  }
}

/** Whether a chart has ink for a value between two gaps, and the seconds that it spans for a single value. */
async function drawLonePoints() {
  const { Chart } = await import('./chart.js')
  const chart = new Chart('', [''], String, {})
  document.body.append(chart.node)
  const times = [...Array(500).keys()]
  chart.set([times, times.map((at) => (at === 250 ? 5 : null))])
  chart.draw()
  await new Promise(requestAnimationFrame)
  const canvas = chart.node.querySelector('canvas')
  const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height)
  chart.set([[1_700_000_000], [5]])
  await new Promise(requestAnimationFrame)
  chart.node.remove()
  const { min, max } = chart.plot.scales.x
  return [data.some((red, at) => at % 4 === 0 && data[at + 2] - red > 80 && data[at + 3] > 200), max - min]
}

async function aChartTellsItsValuesApart(page) {
  for (const value of ['123463985', '123463988']) await order('publish', 'home/meter', value)
  await page.evaluate(watchCanvas)
  await choose(page, 'home/meter')
  await page.locator('.line', { hasText: '123463988' }).click()
  await page.locator('.found .plot').click()
  await sees(page, '.series b', '123463988')
  await page.waitForFunction(() => [...window.labels.keys()].filter((text) => /^12346398\d/.test(text)).length > 1)
  const cut = await page.evaluate(() => [...window.labels].filter(([, left]) => left < 0))
  assert.deepEqual(cut, [])
}

const aSinglePointIsVisible = async (page) => assert.deepEqual(await page.evaluate(drawLonePoints), [true, 60])

/** The number of lines that the dump of a payload gets in one drawing. */
async function linesBuiltAgain() {
  const { shared } = await import('./api.js')
  const { padEnd } = String.prototype
  let lines = 0
  String.prototype.padEnd = function (...rest) {
    lines++
    return padEnd.apply(this, rest)
  }
  shared.draw()
  String.prototype.padEnd = padEnd
  return lines
}

async function aDumpIsBuiltOnce(page) {
  await order('binary', 'home/raw')
  await choose(page, '+/raw')
  await page.locator('.line', { hasText: 'home/raw' }).click()
  await sees(page, '.cut', /of 1.5\sMB/)
  assert.equal(await page.evaluate(linesBuiltAgain), 0)
}

async function sparkplugIsDecodedAndDownloadedAsItWasSent(page) {
  // The JSON is longer than a list has of it.
  const [topic, name] = ['spBv1.0/home/NBIRTH/boiler', `${'Flow'.repeat(300)}End`]
  await order('birth', topic, name)
  await go(page, 'messages?words=boiler')
  await sees(page, '.tree li', '{"metrics":[{"name":"Flow')
  await choose(page, topic)
  await sees(page, `${WATCH} .payload`, /FlowEnd.*Int16/)
  await page.locator('.line', { hasText: '"name":"Flow' }).click()
  await sees(page, '.found .note', /Decoded from 1.2\skB of Sparkplug B/)
  const arrival = page.waitForEvent('download')
  await press(page.locator(WATCH), 'Download')
  const sent = fs.readFileSync(await (await arrival).path())
  assert.ok(sent[0] === 8 && sent.includes(name), sent.toString('hex'))
}

async function retainedShowsHerOwnMessagesAndClearsThem(page) {
  const [dialog, topic] = [page.getByRole('dialog'), 'home/zigbee2mqtt/living-room/thermostat']
  await order('retain', topic, reading(19))
  await go(page, 'messages/retained')
  await sees(page, 'tbody', topic)
  assert.doesNotMatch(await page.content(), /office/)
  const lines = (name) => name.getClientRects()[0].height / parseFloat(getComputedStyle(name).lineHeight)
  assert.ok((await page.locator('.opener span', { hasText: topic }).evaluate(lines)) < 1.5)
  await press(page, topic)
  await sees(page, '.payload', 'AM2301')
  await press(page, 'Clear…')
  await press(dialog, 'Clear')
  await page.locator('tr', { hasText: topic }).waitFor({ state: 'detached' })
  await dialog.waitFor({ state: 'hidden' })
}

async function aChangedCountCanBeCountedAgain(page) {
  const dialog = page.getByRole('dialog')
  await order('retain', 'home/lamp/1', 'on')
  await page.getByRole('searchbox').fill(' home/lamp/# ')
  await sees(page, 'tbody', /^home\/lamp\/1/)
  await press(page, 'Clear these…')
  await sees(page, 'dialog', 'Clear 1 retained message?')
  await order('retain', 'home/lamp/2', 'on')
  await sees(page, 'tbody', 'home/lamp/2')
  await press(dialog, 'Clear')
  await press(dialog, 'Count again')
  await sees(page, 'dialog', 'Clear 2 retained messages?')
  await press(dialog, 'Clear')
  await sees(page, '.content', 'No retained messages match')
}

async function aPublishWithoutAnAnswerMayHaveBeenSent(page) {
  await page.keyboard.press('Escape')
  await page.route('**/api/act/publish', (route) => route.abort())
  await choose(page, 'home/lamp/1')
  await press(page, 'Publish…')
  await press(page.getByRole('dialog'), 'Publish')
  await sees(page, 'dialog', 'may have been sent')
}

run(async ({ url, password }, open) => {
  const page = await open(`${url}#messages`)
  page.expected.push('409', '429', 'ERR_FAILED', 'willReadFrequently')
  await logIn(page, 'anna', password)
  await check(page, [
    aChosenTopicIsWholeUnfoldedAndCurrent,
    aWordFindsTheNamesOfFields,
    filtersIgnoreCaseAndSpaces,
    aCameraIsShownOrMarkedAsNotStored,
    aChartTellsItsValuesApart,
    aSinglePointIsVisible,
    aDumpIsBuiltOnce,
    sparkplugIsDecodedAndDownloadedAsItWasSent,
    retainedShowsHerOwnMessagesAndClearsThem,
    aChangedCountCanBeCountedAgain,
    aPublishWithoutAnAnswerMayHaveBeenSent,
  ])
})
