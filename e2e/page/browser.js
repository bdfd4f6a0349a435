// Starts Debian's Chromium for the other scripts. Any script error in a page makes the process fail.
const { chromium } = require('playwright-core')
const { execFileSync } = require('node:child_process')

const executablePath = process.env.CHROMIUM ||
  execFileSync('sh', ['-c', 'command -v chromium || command -v google-chrome'], { encoding: 'utf8' }).trim()
const args = ['gpu', 'quic', 'background-networking', 'component-update', 'sync'].map(name => '--disable-' + name)

function fail(error) {
  console.error('script error:', error)
  process.exitCode = 1
}

async function newPage(browser, options) {
  const page = await browser.newPage({ permissions: ['clipboard-read', 'clipboard-write'], ...options })
  page.on('pageerror', fail)
  // The page handles an error status of the API. The other errors include violations of its security policy.
  page.on('console', m => {
    const isFromAPI = m.text().startsWith('Failed to load resource') && !m.location().url.includes('/dashboard')
    if (m.type() === 'error' && !isFromAPI) fail(m.text())
  })
  return page
}

// withBrowser calls observe with a function that opens a page, and prints the result as JSON.
exports.withBrowser = async observe => {
  const browser = await chromium.launch({ executablePath, args })
  try {
    console.log(JSON.stringify(await observe(options => newPage(browser, options))))
  } finally {
    await browser.close()
  }
}
