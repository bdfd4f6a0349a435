// Prints what a paused group's page says about the pause, as JSON. Usage: node author.js URL
const { withBrowser } = require('./browser')

withBrowser(async newPage => {
  const page = await newPage()
  await page.goto(process.argv[2])
  await page.click('#groups tbody a')
  return {
    note: await page.textContent('.pause-note'),
    marker: await page.textContent('#chart .marker.pause'),
    elements: await page.locator('.pause-note *, img').count(),
  }
})
