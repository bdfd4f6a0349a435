// Draws a group's recent lag as a sparkline.
import { svgEl } from './dom.js'
import { number } from './format.js'

const width = 96, height = 24
const minScaleSeconds = 30 // of produced records, so that the lag between two commits looks flat

export function sparkline({ lag_trend: lags, rates } = {}) {
  if (!(lags?.length > 1)) return ''
  const max = Math.max(...lags, 10, minScaleSeconds * (rates?.produced ?? 0))
  const line = lags.map((lag, i) => [i / (lags.length - 1) * width, height - 1 - lag / max * (height - 2)]).join('L')
  return svgEl('svg', { width, height, role: 'img' },
    svgEl('title', {}, `Lag went from ${number(lags[0])} to ${number(lags.at(-1))}`),
    svgEl('path', { class: 'area', d: `M0,${height}L${line}V${height}Z` }),
    svgEl('path', { class: 'curve', d: 'M' + line }))
}
