// Draws lag over time as an SVG chart. Fetching the data is up to the caller.
import { draw } from '/dashboard/dom.js'
import { short } from '/dashboard/words.js'

const height = 190, top = 18, bottom = 24
const minute = 60e3, hour = 60 * minute, day = 24 * hour
const ticks = [minute, 2 * minute, 5 * minute, 10 * minute, 15 * minute, 30 * minute, hour, 3 * hour, 6 * hour, 12 * hour, day, 2 * day, 5 * day, 10 * day]
const clock = new Intl.DateTimeFormat([], { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' }), date = new Intl.DateTimeFormat([], { day: 'numeric', month: 'short' })

// nice rounds n up to a round number.
export function nice(n) {
  if (n <= 4) return 4
  const ten = 10 ** Math.floor(Math.log10(n))
  return [1, 2, 4, 5, 8, 10].map(m => m * ten).find(m => m >= n)
}

// chart draws points {at, lag} between from and to; a null lag is unknown. Each mark {at, text} becomes a line. chosen
// is the selected point.
export function chart(svg, { from, to, width, points, marks, chosen }) {
  const x = at => (at - from) / (to - from) * width, floor = height - bottom
  const high = nice(points.reduce((n, p) => Math.max(n, p.lag ?? 0), 0)), y = lag => floor - lag / high * (floor - top)
  const inside = []
  for (const part of [1, .5]) {
    inside.push(draw('line', { class: 'grid', x1: 0, x2: width, y1: y(high * part), y2: y(high * part) }),
      draw('text', { class: 'label', x: 4, y: y(high * part) - 4 }, short(high * part)))
  }
  inside.push(draw('line', { class: 'axis', x1: 0, x2: width, y1: floor, y2: floor }))
  const every = ticks.find(t => (to - from) / t * 64 <= width) ?? ticks.at(-1), zone = new Date(to).getTimezoneOffset() * minute
  for (let at = Math.ceil((from - zone) / every) * every + zone; at <= to; at += every) {
    const name = (at - zone) % day ? clock.format(at) : date.format(at)
    inside.push(draw('line', { class: 'axis', x1: x(at), x2: x(at), y1: floor, y2: floor + 4 }))
    if (x(at) > 16 && x(at) < width - 16) inside.push(draw('text', { class: 'tick', x: x(at), y: height - 6 }, name))
  }
  // Leave gaps where the lag is unknown.
  const runs = [[]]
  for (const p of points) p.lag == null ? runs.push([]) : runs.at(-1).push(p)
  for (const run of runs.filter(r => r.length)) {
    const line = run.map(p => `${x(p.at).toFixed(1)},${y(p.lag).toFixed(1)}`).join('L')
    inside.push(draw('path', { class: 'area', d: `M${x(run[0].at)},${floor}L${line}L${x(run.at(-1).at)},${floor}Z` }), draw('path', { class: 'curve', d: 'M' + line }))
    if (run.length === 1) inside.push(draw('circle', { class: 'dot', cx: x(run[0].at), cy: y(run[0].lag), r: 2.5 }))
  }
  for (const m of marks) {
    const at = x(m.at)
    if (at < 0 || at > width) continue
    inside.push(draw('g', { class: 'mark' }, draw('line', { x1: at, x2: at, y1: 8, y2: floor }), draw('path', { d: `M${at - 5},2h10l-5,8z` }), draw('title', {}, m.text)))
  }
  if (chosen) {
    const at = x(chosen.at)
    inside.push(draw('line', { class: 'chosen', x1: at, x2: at, y1: 0, y2: floor }))
    if (chosen.lag != null) inside.push(draw('circle', { class: 'chosen', cx: at, cy: y(chosen.lag), r: 4.5 }))
  }
  svg.setAttribute('viewBox', `0 0 ${width} ${height}`)
  svg.setAttribute('width', width)
  svg.setAttribute('height', height)
  svg.replaceChildren(...inside)
}
