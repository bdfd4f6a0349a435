// Drives the dashboard in Debian's Chromium, as a user would, and prints its observations as JSON.
// Usage: node drive.js URL [FOLDER]. If FOLDER is given, a screenshot of each view is saved there.
const { withBrowser } = require('./browser')

const [url, folder] = process.argv.slice(2)
const group = process.env.PAGE_GROUP

// overflow reports content that is wider than the window or clipped by its element.
const overflow = () => {
  const wide = document.documentElement.scrollWidth - innerWidth
  const cut = [...document.querySelectorAll('td, th, h1, h2, h3, li, p, code')].filter(e => e.offsetParent && e.scrollWidth > e.clientWidth + 1 && getComputedStyle(e).display !== 'inline')
  return { wide, cut: cut.slice(0, 5).map(e => `${e.tagName}.${e.className}: ${e.textContent.slice(0, 60)}`) }
}

async function drive(newPage, width, colorScheme) {
  const page = await newPage({ viewport: { width, height: 900 }, colorScheme }), result = { width, colorScheme }
  const screenshot = name => folder && page.screenshot({ path: `${folder}/${name}-${width}-${colorScheme}.png` })

  const session = await page.context().newCDPSession(page)
  await session.send('Performance.enable', { timeDomain: 'threadTicks' })
  // The page logs when its first rows are drawn. Polling for them would cost as much as drawing them.
  await page.addInitScript(() => new MutationObserver((_, observer) => {
    const rows = document.querySelectorAll('#groups tbody tr').length, detailLoaded = performance.getEntriesByType('resource').some(r => r.name.endsWith('/detail.js'))
    if (!rows) return
    observer.disconnect()
    const drawn = new MessageChannel()
    drawn.port1.onmessage = () => console.debug('first view', JSON.stringify({ after: Math.round(performance.now()), rows, detailLoaded }))
    requestAnimationFrame(() => drawn.port2.postMessage(0))
  }).observe(document, { childList: true, subtree: true }))
  const first = page.waitForEvent('console', m => m.text().startsWith('first view'))
  await Promise.all([first, page.goto(url, { waitUntil: 'commit' })])
  result.firstView = JSON.parse((await first).text().slice('first view '.length))
  result.workMillis = Math.round((await session.send('Performance.getMetrics')).metrics.find(m => m.name === 'TaskDuration').value * 1000)
  result.headline = await page.textContent('h1')
  result.title = await page.title()
  result.firstStatus = await page.textContent('#groups tbody tr .status')
  result.listOverflow = await page.evaluate(overflow)
  await screenshot('list')

  await page.waitForSelector('#more') // the full list has replaced the preview
  await page.keyboard.press('Tab')
  await page.fill('#filter', group.slice(-12))
  result.searchResults = await page.$$eval('#groups tbody tr', all => all.map(r => r.querySelector('a').textContent))
  await page.fill('#filter', '')
  const start = Date.now()
  await page.click('#counts button')
  result.filteredStatuses = await page.$$eval('#groups tbody .status', all => [...new Set(all.map(s => s.textContent))])
  result.filterMillis = Date.now() - start
  await page.click('#counts button')

  await page.fill('#filter', group.slice(-12))
  await page.focus('#groups tbody a')
  await page.keyboard.press('Enter')
  await page.waitForSelector('#partition-select option:nth-child(2)', { state: 'attached' }) // the lag history has loaded
  await page.waitForSelector('#chart .curve', { state: 'attached' })
  result.name = await page.textContent('#name')
  result.rows = await page.$$eval('.partitions tbody tr', all => all.length)
  result.members = await page.$$eval('.members li', all => all.length)
  result.rejection = await page.textContent('.rejections li')
  result.markers = await page.$$eval('#chart .marker', all => all.length)
  await screenshot('group')
  const box = await page.locator('#chart').boundingBox()
  await page.locator('#chart').click({ position: { x: box.width * .3, y: 80 } })
  await page.locator('#point .command button').nth(1).click()
  result.command = await page.evaluate(() => navigator.clipboard.readText())
  result.detailOverflow = await page.evaluate(overflow)
  await page.focus('#chart')
  const valueText = () => page.getAttribute('#chart', 'aria-valuetext')
  result.valueTexts = [await valueText()]
  await page.keyboard.press('ArrowLeft')
  result.valueTexts.push(await valueText())
  const markerX = await page.$$eval('#chart .marker line', all => +all.at(-1).getAttribute('x1'))
  await page.locator('#chart').click({ position: { x: markerX, y: 80 } })
  result.rebalance = await page.textContent('#point .warn')
  if (folder) await page.screenshot({ path: `${folder}/whole-${width}-${colorScheme}.png`, fullPage: true })
  await page.click('[data-zoom=month]')
  await page.waitForFunction(() => document.querySelector('#history-status').textContent !== 'Loading…')
  await page.waitForSelector('#chart .curve', { state: 'attached' })
  await screenshot('month')
  await page.click('[data-zoom=minutes]')
  await page.click('text=unpin')
  result.unpinned = await page.textContent('#point')
  await page.evaluate(() => { location.hash = '#group=deleted' })
  await page.locator('#group-summary', { hasText: 'This group was deleted' }).waitFor()
  await page.waitForSelector('#chart .curve')
  result.deleted = await page.textContent('#name')
  await page.evaluate(() => { location.hash = '#group=fresh' })
  await page.locator('#history-status', { hasText: 'there is no such group' }).waitFor()
  result.staleSelector = await page.isVisible('#partition-select')
  await page.close()
  return result
}

withBrowser(async newPage => {
  const all = []
  for (const width of [400, 1300]) for (const scheme of ['light', 'dark']) all.push(await drive(newPage, width, scheme))
  return all
})
