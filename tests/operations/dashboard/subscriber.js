// The pages of a gateway that has only MQTT clients show their traffic, and lead to their topics.

const { run } = require('./chromium')

run(async (link, open) => {
  const page = await open(link)
  await page.locator('.values > span', { hasText: /[1-9].* to MQTT clients/ }).waitFor()
  await page.getByRole('link', { name: 'Topics' }).click()
  await page.getByRole('link', { name: 'See the MQTT topics' }).click()
  await page.locator('.tree').getByText('hall/temp').waitFor()
})
