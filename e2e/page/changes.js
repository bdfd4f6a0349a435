// Waits for a change to appear on a group's page and to disappear again, and prints what it saw as JSON.
// Usage: node changes.js URL
const { withBrowser } = require('./browser')

withBrowser(async newPage => {
  const page = await newPage(), change = page.locator('#changes li')
  page.setDefaultTimeout(80e3)
  await page.clock.install()
  await page.goto(process.argv[2] + '/#group=a%20%20b')
  const began = Date.now()
  await change.waitFor()
  const seconds = (Date.now() - began) / 1000
  const seen = { seconds, name: await page.innerText('#name'), legend: await page.textContent('#history-status') }
  await page.clock.fastForward(60e3)
  await change.waitFor({ state: 'detached' })
  return seen
})
