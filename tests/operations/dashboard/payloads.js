// Without `made`, prints payloads of each kind. With it, opens, copies and downloads them once they are published.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const { run } = require('./chromium')

async function makePayloads() {
  const canvas = new OffscreenCanvas(40, 30)
  const context = canvas.getContext('2d')
  context.fillStyle = 'red'
  context.fillRect(0, 0, 40, 30)
  const picture = async (type) => [...new Uint8Array(await (await canvas.convertToBlob({ type })).arrayBuffer())]
  const text = (content) => [...new TextEncoder().encode(content)]
  return {
    'cam/jpeg': await picture('image/jpeg'),
    'cam/png': await picture('image/png'),
    'cam/webp': await picture('image/webp'),
    'cam/broken': [0xff, 0xd8, 0xff, ...text('<script>alert(1)</script>')],
    'page.svg': text('<svg xmlns="http://www.w3.org/2000/svg" onload="alert(1)"/>'),
    'page.html': text('\ufeff<img src=x onerror=alert(1)>\r\n'),
    long: text('aä'),
  }
}

async function download(page) {
  const arrival = page.waitForEvent('download')
  await page.getByRole('button', { name: 'Download' }).click()
  const file = await arrival
  return [file.suggestedFilename(), fs.readFileSync(await file.path())]
}

async function copy(page) {
  await page.evaluate(() => navigator.clipboard.writeText(''))
  await page.getByRole('button', { name: 'Copy' }).click()
  await page.locator('#toast').getByText('Copied').waitFor()
  let text = ''
  while (!text) text = await page.evaluate(() => navigator.clipboard.readText())
  return text
}

const isRed = (canvas) => canvas.getContext('2d').getImageData(20, 15, 1, 1).data[0] > 240 && canvas.width === 40

run(async ({ link, made }, open) => {
  const page = await open(link, { permissions: ['clipboard-read', 'clipboard-write'] })
  await page.getByText('Log out').waitFor()
  if (!made) return page.evaluate(makePayloads)
  await page.getByRole('link', { name: 'Messages' }).click()
  const pictures = page.locator('main :is(canvas, img, svg:not(.icon), iframe, object, embed)')
  for (const [topic, extension, length] of [
    ['cam/jpeg', 'jpeg', made['cam/jpeg'].length + 1_200_000],
    ['cam/png', 'png'],
    ['cam/webp', 'bin'],
    ['cam/broken', 'jpeg'],
    ['page.svg', 'txt'],
    ['page.html', 'txt'],
    ['long', 'txt', 1_200_000],
  ]) {
    await page.locator('.line', { hasText: topic }).click()
    const [name, content] = await download(page)
    const begins = Buffer.from(made[topic])
    assert.match(name, new RegExp(`^${topic.replace(/\W/, '-')}-\\d\\.${extension}$`))
    assert.equal(content.length, length ?? begins.length, topic)
    assert.ok(content.subarray(0, begins.length).equals(begins), topic)
    if (topic === 'cam/jpeg' || topic === 'cam/png') assert.ok(await pictures.evaluate(isRed), topic)
    else assert.equal(await pictures.count(), 0, topic)
    if (topic === 'cam/webp') assert.equal(await copy(page), content.toString('hex'))
  }
  await page.getByText('Cut after').waitFor()
  assert.ok((await copy(page)) === 'aä'.repeat(400_000))

  await page.getByRole('link', { name: 'Retained', exact: true }).click()
  await page.getByRole('button', { name: 'cam/png' }).click()
  assert.deepEqual(await download(page), ['cam-png.png', Buffer.from(made['cam/png'])])
  assert.ok(await pictures.evaluate(isRed))
})
