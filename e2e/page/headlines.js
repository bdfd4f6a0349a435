// Prints each dashboard's headline and the line below it, as JSON.
// Usage: node headlines.js URL…
const { chromium } = require('playwright-core')
const { execFileSync } = require('node:child_process')

const executablePath = process.env.CHROMIUM || execFileSync('sh', ['-c', 'command -v chromium || command -v google-chrome'], { encoding: 'utf8' }).trim()

;(async () => {
  const browser = await chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic', '--disable-background-networking', '--disable-component-update', '--disable-sync'] })
  try {
    const all = []
    for (const url of process.argv.slice(2)) {
      const page = await browser.newPage({ viewport: { width: 400, height: 900 } })
      await page.goto(url)
      await page.waitForSelector('#rebalances li') // the groups have arrived
      all.push({ headline: await page.textContent('h1'), below: await page.textContent('summary') })
      await page.close()
    }
    console.log(JSON.stringify(all))
  } finally {
    await browser.close()
  }
})().catch(e => { console.error(e); process.exit(1) })
