// node chunks.js URL FILE: posts the file in several writes, and prints the status code.

const fs = require('node:fs')
const http = require('node:http')

const [url, file] = process.argv.slice(2)
const body = fs.readFileSync(file)
const request = http.request(url, { method: 'POST' }, (response) => {
  console.log(response.statusCode)
  response.resume()
})
for (let at = 0, size = 1; at < body.length; at += size, size *= 3) {
  request.write(body.subarray(at, at + size))
}
request.end()
