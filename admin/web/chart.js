// Draws lag over time as an SVG chart. Fetching the data is up to the caller.
import { setChildren, svgEl } from './dom.js'
import { clock, compact, zone } from './format.js'

const height = 190, top = 32, baseline = height - 24
const minute = 60e3, hour = 60 * minute, day = 24 * hour
const tickIntervals = [minute, 2 * minute, 5 * minute, 10 * minute, 15 * minute, 30 * minute,
  hour, 3 * hour, 6 * hour, 12 * hour, day, 2 * day, 5 * day, 10 * day]
const dayFormat = new Intl.DateTimeFormat([], { day: 'numeric', month: 'short', timeZone: 'UTC' })

// markerKinds has each kind's symbol in text, and its shape from the top left corner.
export const markerKinds = {
  crash: { symbol: '✕', path: 'm1,1l8,8m0,-8l-8,8' },
  rebalance: { symbol: '▼', path: 'h10l-5,8z' },
  seek: { symbol: '◆', path: 'm5,-1l6,6l-6,6l-6,-6z' },
  pause: { symbol: '■', path: 'h10v10h-10z' },
  resume: { symbol: '►', path: 'l11,5l-11,5z' },
  throttle: { symbol: '◄', path: 'm0,5l11,-5v10z' },
  reset: { symbol: '◆', path: 'm5,-1l6,6l-6,6l-6,-6z' },
  delete: { symbol: '▬', path: 'm0,3h10v4h-10z' },
  adopt: { symbol: '▲', path: 'm5,0l5,9h-10z' },
  handover: { symbol: '▲', path: 'm5,0l5,9h-10z' },
  release: { symbol: '●', path: 'm0,5a5,5 0 1 1 0,.1z' },
}

// roundUp returns the top of the y axis for values up to n.
function roundUp(n) {
  if (n <= 4) return 4
  const magnitude = 10 ** Math.floor(Math.log10(n))
  return [1, 1.2, 1.6, 2, 3, 4, 6, 8, 10].map(m => m * magnitude).find(m => m >= n)
}

// drawChart draws points {at, lag} between from and to; a null lag is unknown. Each marker {at, kind, text} becomes a
// vertical line. selected is the point to highlight, if any.
export function drawChart(svg, { from, to, width, points, markers, selected }) {
  const yMax = roundUp(points.reduce((n, p) => Math.max(n, p.lag ?? 0), 0))
  const x = at => (at - from) / (to - from) * width, y = lag => baseline - lag / yMax * (baseline - top)
  const nodes = []
  for (const lag of [yMax, yMax / 2]) {
    nodes.push(svgEl('line', { class: 'grid', x1: 0, x2: width, y1: y(lag), y2: y(lag) }),
      svgEl('text', { class: 'label', x: 4, y: y(lag) - 4 }, compact(lag)))
  }
  nodes.push(svgEl('line', { class: 'axis', x1: 0, x2: width, y1: baseline, y2: baseline }))
  const interval = tickIntervals.find(t => (to - from) / t * 64 <= width) ?? tickIntervals.at(-1)
  for (let at = Math.ceil((from + zone) / interval) * interval - zone; at <= to; at += interval) {
    const label = (at + zone) % day ? clock(at + zone) : dayFormat.format(at + zone)
    nodes.push(svgEl('line', { class: 'axis', x1: x(at), x2: x(at), y1: baseline, y2: baseline + 4 }))
    if (x(at) > 16 && x(at) < width - 16) nodes.push(svgEl('text', { class: 'tick', x: x(at), y: height - 6 }, label))
  }
  // Leave gaps where the lag is unknown.
  const runs = [[]]
  for (const p of points) p.lag == null ? runs.push([]) : runs.at(-1).push(p)
  for (const run of runs.filter(r => r.length)) {
    const line = run.map(p => `${x(p.at).toFixed(1)},${y(p.lag).toFixed(1)}`).join('L')
    nodes.push(
      svgEl('path', { class: 'area', d: `M${x(run[0].at)},${baseline}L${line}L${x(run.at(-1).at)},${baseline}Z` }),
      svgEl('path', { class: 'curve', d: 'M' + line }))
    if (run.length === 1) nodes.push(svgEl('circle', { class: 'dot', cx: x(run[0].at), cy: y(run[0].lag), r: 2.5 }))
  }
  for (const marker of markers) {
    const left = x(marker.at)
    if (left < 0 || left > width) continue
    nodes.push(svgEl('g', { class: 'marker ' + marker.kind },
      svgEl('line', { x1: left, x2: left, y1: 14, y2: baseline }),
      svgEl('path', { d: `M${left - 5},2${markerKinds[marker.kind].path}` }), svgEl('title', {}, marker.text)))
  }
  if (selected) {
    const left = x(selected.at)
    nodes.push(svgEl('line', { class: 'selected', x1: left, x2: left, y1: 0, y2: baseline }))
    if (selected.lag != null) nodes.push(svgEl('circle', { class: 'selected', cx: left, cy: y(selected.lag), r: 4.5 }))
  }
  svg.setAttribute('viewBox', `0 0 ${width} ${height}`)
  svg.setAttribute('width', width)
  svg.setAttribute('height', height)
  setChildren(svg, nodes)
}
