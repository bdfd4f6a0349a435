// Follows a crash loop from the overview to the bad record, and prints its observations as JSON.
// Usage: node incident.js URL ACL_URL. The second sidecar checks its clients' ACLs.
const { withBrowser } = require('./browser')

const [url, aclURL] = process.argv.slice(2)

async function follow(newPage, viewport) {
  const page = await newPage({ viewport }), result = {}
  const texts = selector => page.locator(selector).allTextContents(), count = selector => page.locator(selector).count()
  const open = async () => {
    await page.click('#groups tbody a')
    await page.waitForSelector('#partition-select')
  }
  await page.goto(url)
  await page.waitForSelector('#rebalances li')
  result.row = await texts('#groups tbody td')
  result.events = await texts('#rebalances li')
  await open()
  result.verdict = await page.textContent('.verdict')
  result.belowFold = await page.$$eval('.verdict, #steps > ol, #chart',
    all => all.filter(e => e.getBoundingClientRect().bottom > innerHeight).length)
  result.crashes = await count('#chart .crash')
  result.commands = await texts('#steps code')
  result.brokenWords = await page.$$eval('#steps code span span', all => all.filter(e => e.offsetHeight > 25).length)
  await page.click('#steps button')
  result.copied = await page.evaluate(() => navigator.clipboard.readText())
  result.buttons = await count('.peek button')
  await page.click('.peek button')
  result.record = await page.textContent('.records li')
  result.injected = await count('.records img')
  await page.click('.records :text("More records")')
  await page.waitForSelector('.records :text("More records")', { state: 'detached' })
  result.offsets = await texts('.records li b code')
  await page.locator('.peek button').nth(1).click()
  await page.waitForSelector('.records :text("the broker is down")')

  await page.goto(aclURL)
  await open()
  result.aclButtons = await count('.peek button')
  result.aclCommand = await page.textContent('.records code')
  await page.close()
  return result
}

withBrowser(async newPage =>
  [await follow(newPage, { width: 1366, height: 768 }), await follow(newPage, { width: 390, height: 844 })])
