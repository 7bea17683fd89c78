// Starts Chromium for the scripts of this folder, and watches its pages for errors and foreign requests.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const http = require('node:http')
const path = require('node:path')
const { chromium } = require('playwright-core')

const FLAGS = ['--disable-gpu', '--disable-quic', '--disable-background-networking', '--disable-component-update']

function executable() {
  const places = process.env.PATH.split(path.delimiter).map((folder) => path.join(folder, 'chromium'))
  return places.find((place) => fs.existsSync(place)) ?? assert.fail('no chromium on PATH: tests/run installs it')
}

/** Runs `steps` with the script's input and a way to open pages, and prints its result. */
async function run(steps) {
  const browser = await chromium.launch({ executablePath: executable(), args: FLAGS })
  const faults = []
  /** Opens a page. It may ask only for addresses below its own. `page.expected` lists errors that are no faults. */
  async function open(url, options = {}) {
    const page = await browser.newPage(options)
    page.setDefaultTimeout(90_000) // Other groups of tests can leave the browser a tenth of a core.
    page.expected = []
    page.on('request', (request) => request.url().startsWith(url.split('#')[0]) || faults.push(request.url()))
    page.on('pageerror', (error) => faults.push(error.stack))
    page.on('dialog', (dialog) => faults.push(`a script ran: ${dialog.message()}`))
    page.on('console', (line) => page.expected.some((part) => line.text().includes(part)) || faults.push(line.text()))
    await page.goto(url)
    return page
  }
  try {
    console.log(JSON.stringify((await steps(JSON.parse(process.argv[2]), open)) ?? null))
  } finally {
    await browser.close()
    assert.deepEqual(faults, [])
  }
}

/** A reverse proxy that serves the gateway below `prefix`, and counts the bytes of each path's first answer. */
async function proxy(target, prefix) {
  const bytes = new Map()
  const server = http.createServer((request, response) => {
    if (!request.url.startsWith(prefix)) return response.writeHead(404).end()
    const url = new URL(request.url.slice(prefix.length), target)
    const onward = http.request(url, { method: request.method, headers: request.headers, agent: false }, (answer) => {
      const { socket } = answer
      answer.on('end', () => bytes.has(request.url) || bytes.set(request.url, socket.bytesRead))
      answer.pipe(response.writeHead(answer.statusCode, answer.headers))
    })
    request.pipe(onward.on('error', () => response.writeHead(502).end()))
  })
  server.on('connection', (socket) => socket.unref())
  await new Promise((listening) => server.listen(0, '127.0.0.1', listening).unref())
  return {
    url: `http://127.0.0.1:${server.address().port}${prefix}`,
    bytes: () => [...bytes.values()].reduce((sum, one) => sum + one, 0),
  }
}

module.exports = { proxy, run }
