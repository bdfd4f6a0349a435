// Prints each dashboard's headline, its header and the colour of that, as JSON.
// Usage: node headlines.js URL…
const { withBrowser } = require('./browser')

withBrowser(async newPage => {
  const all = [], page = await newPage({ viewport: { width: 400, height: 900 } })
  for (const url of process.argv.slice(2)) {
    await page.goto(url)
    await page.waitForSelector('#rebalances li') // the groups have arrived
    all.push({
      headline: await page.textContent('h1'),
      header: (await page.locator('#summary span, #upstream').allTextContents()).join('|'),
      level: await page.getAttribute('#state', 'class'),
    })
  }
  return all
})
