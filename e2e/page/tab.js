// Lets a Go test use one page. Each line of input names a Playwright method, and gets a line of JSON in response.
const { createInterface } = require('node:readline')
const { withBrowser } = require('./browser')

withBrowser(async newPage => {
  // No sidecar in the tests has this time zone.
  const page = await newPage({ viewport: { width: 1366, height: 900 }, timezoneId: 'America/St_Johns' })
  page.setDefaultTimeout(180e3)
  for await (const line of createInterface({ input: process.stdin })) {
    const { selector, method, args } = JSON.parse(line)
    try {
      const result = await (selector ? page.locator(selector) : page)[method](...args ?? [])
      console.log(JSON.stringify({ result: ['goto', 'screenshot'].includes(method) ? null : result }))
    } catch (error) {
      console.log(JSON.stringify({ error: `${error.message}\nThe page shows:\n${await page.innerText('body')}` }))
    }
  }
})
