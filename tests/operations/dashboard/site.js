// A follower's pages show the leader's uplink, and say whose clients they list.

const { run } = require('./chromium')

run(async (link, open) => {
  const page = await open(link)
  await page.getByText('Needs attention').first().waitFor()
  await page.locator('.uplinks', { hasText: /Unreachable.*Run by.*gw1/ }).waitFor()
  await page.locator('.remedy', { hasText: /at gw1, which leads/i }).waitFor()
  await page.getByRole('link', { name: 'Clients' }).click()
  await page.getByText('These are the clients of gw2. The page of gw1 lists its 1 MQTT client.').waitFor()
})
