// A group's lag history, scrollable over thirty days. Only the visible range is fetched, one span at a time.
import { $, fill, make, set } from '/dashboard/dom.js'
import { chart } from '/dashboard/chart.js'
import { showMoment } from '/dashboard/moment.js'
import { ago, count, date, number } from '/dashboard/words.js'

const minute = 60e3, hour = 60 * minute, day = 24 * hour, all = 30 * day
const zooms = { minutes: { span: 10 * minute, step: 10e3 }, hour: { span: hour, step: minute }, day: { span: day, step: 20 * minute }, month: { span: all, step: 6 * hour } }
const again = [30e3, 10 * minute] // the newest span is refetched once per step, within these bounds
const rest = 150 // ms without scrolling before fetching

let id = null, report, spans, oldest, zoom, zoomed, to, follows, which, hovered, picked, held, asked // state of the open group; to, hovered and picked are times, and held is the data at picked

const box = $('scroller'), picture = $('picture')

// openTrail resets the view for a group, or for none.
export function openTrail(group) {
  clearTimeout(asked)
  id = group
  report = oldest = hovered = picked = held = null
  spans = new Map()
  follows = true
  which = ''
  $('which').hidden = true // it still lists the previous group's partitions
  $('trail').hidden = true
  zoomed = false
  choose('hour')
}

// showTrail updates the view with the group's current report.
export function showTrail(now) {
  report = now
  reveal()
  if (follows) place()
  ask()
  show()
}

// reveal shows the chart once there is something to show. An unknown group may have been deleted, or may never have
// existed.
function reveal() {
  if (!$('trail').hidden || !report.known && report.home === 'here' && !oldest) return
  $('trail').hidden = false
  place()
}

function choose(name) {
  const middle = picked ?? to - zoom?.span / 2
  zoom = zooms[name]
  for (const b of $('zooms').children) b.ariaPressed = b.dataset.zoom === name
  if (!follows || picked) to = Math.min(Date.now(), middle + zoom.span / 2)
  place()
}

const begin = () => Math.min(Date.now() - zoom.span, Math.max(Date.now() - all, oldest ?? Infinity))

// place scrolls to the selected time range.
function place() {
  const now = Date.now(), total = now - begin()
  if (follows && !picked) to = now
  $('long').style.width = Math.round(total / zoom.span * box.clientWidth) + 'px' // with %, resizing the window would scroll
  box.scrollLeft = (to - zoom.span - begin()) / total * box.scrollWidth
}

box.onscroll = () => {
  const at = begin() + (box.scrollLeft + box.clientWidth) / box.scrollWidth * (Date.now() - begin())
  follows = box.scrollLeft + box.clientWidth >= box.scrollWidth - 2
  to = follows ? Date.now() : at
  clearTimeout(asked)
  asked = setTimeout(ask, rest)
  show()
}

// ask fetches the visible spans, and refetches the newest one as it grows.
async function ask() {
  clearTimeout(asked)
  if (id == null || document.hidden) return
  const { span, step } = zoom, group = id
  for (let n = Math.floor((to - 1) / span); n >= Math.floor((to - span) / span); n--) {
    const key = `${span} ${n}`, known = spans.get(key), until = Math.min((n + 1) * span, Date.now())
    if (known?.asking || known?.until >= until - Math.min(Math.max(step, again[0]), again[1]) || (n + 1) * span <= oldest) continue
    const next = { ...known, asking: true, until: until }
    spans.set(key, next)
    try {
      const answer = await fetch(`/lag/?format=json&group=${encodeURIComponent(group)}&since=${new Date(n * span).toISOString()}&until=${new Date(until).toISOString()}&step=${step / 1000}s`)
      if (id !== group) return
      if (answer.ok) {
        next.told = await answer.json()
        next.moments = next.told.moments.map(t => Date.parse(t))
        oldest = Date.parse(next.told.oldest) || null
        next.failed = ''
      } else next.failed = await answer.text()
    } catch { next.until = 0 } // retry later; the event stream reports the error
    next.asking = false
    if (id !== group) return
    reveal()
    if (!zoomed && oldest) {
      zoomed = true
      if (Date.now() - oldest < zooms.minutes.span) { // the group is new
        choose('minutes')
        return ask()
      }
    }
    if (follows) place()
    options()
    show()
  }
}

// options fills the partition selector.
function options() {
  const told = [...spans.values()].findLast(s => s.told)?.told
  if (!told) return
  const topics = new Set(told.partitions.map(p => p.topic))
  const names = ['', ...(topics.size > 1 ? topics : []), ...told.partitions.length > 1 ? told.partitions.map(p => p.topic + ':' + p.partition) : []]
  fill($('which'), names.map(n => make('option', { value: n }, n.replace(':', '-') || 'All partitions')))
  $('which').hidden = names.length < 2
  $('which').value = which
}

const wanted = p => !which || p.topic === which || p.topic + ':' + p.partition === which
const sum = lags => lags.reduce((n, lag) => lag == null ? n : n + lag, null)

// points returns the loaded points in the visible range, oldest first.
function points() {
  const from = to - zoom.span, found = []
  for (let n = Math.floor(from / zoom.span); n <= Math.floor(to / zoom.span); n++) {
    const s = spans.get(`${zoom.span} ${n}`)
    s?.moments?.forEach((at, i) => {
      if (at < from - zoom.step || at > to + zoom.step) return
      const some = which && s.told.partitions.filter(wanted)
      found.push({ at, lag: some ? sum(some.map(p => p.lag[i])) : s.told.lag[i], told: s.told, i })
    })
  }
  const now = report && Date.parse(report.now)
  if (now > (found.at(-1)?.at ?? 0) && now <= to + zoom.step && report.offsets?.length) found.push({ at: now, lag: sum(report.offsets.filter(wanted).map(o => o.lag)) })
  return found
}

function show() {
  if (id == null || !report) return
  const seen = points(), width = Math.max(box.clientWidth, 200), waits = [...spans.values()].some(s => s.asking)
  if (held?.picked !== picked || held.which !== which) held = null
  if (picked && !held) { // keep the picked point at coarser zoom levels
    const found = near(seen, picked, waits)
    held = found && { ...found, picked, which }
  }
  const chosen = held ?? near(seen, picked ?? hovered, waits)
  const marks = (report.rebalances ?? []).map(r => ({ at: Date.parse(r.ended), text: `${date(Date.parse(r.ended))}: ${r.because || 'no cause is known'}` }))
  chart(picture, { from: to - zoom.span, to, width, points: seen, marks, chosen })
  const failed = [...spans.values()].find(s => s.failed)?.failed, trouble = [...spans.values()].find(s => s.told?.trouble)?.told.trouble
  const high = seen.reduce((n, p) => Math.max(n, p.lag ?? 0), 0), now = seen.at(-1)
  set($('trail-says'), failed && seen.length < 2 ? failed : waits && seen.length < 2 ? 'Looking …'
    : `${seen.some(p => p.lag != null) ? number(high) + ' at most' : 'not known'}${marks.some(m => m.at > to - zoom.span && m.at <= to) ? ' · ▼ a rebalance' : ''}${trouble ? `; your Kafka does not say where all logs ended (${trouble})` : ''}`)
  picture.ariaValueText = chosen ? say(chosen) : now ? say(now) : 'nothing is known'
  picture.ariaValueMin = 0
  picture.ariaValueMax = Math.max(0, seen.length - 1)
  picture.ariaValueNow = Math.max(0, seen.findIndex(p => p.at === (chosen ?? now)?.at))
  showMoment(chosen && { at: chosen.at, lag: chosen.lag, undo: chosen.told?.undo,
    partitions: chosen.told ? chosen.told.partitions.filter(wanted).map(p => ({ topic: p.topic, partition: p.partition, offset: p.offsets[chosen.i] }))
      : report.offsets.filter(wanted).map(o => ({ topic: o.topic, partition: o.partition, offset: o.offset < 0 ? null : o.offset })) },
  { members: report.members?.length ?? 0, release: picked != null && release, rebalances: chosen ? marks.filter(m => Math.abs(m.at - chosen.at) <= zoom.step).map(m => m.text) : [] })
}

const say = p => `${date(p.at)}, ${ago(p.at)}: ${p.lag == null ? 'not known' : count(p.lag, 'record') + ' behind'}`

// near returns the point closest to a time, preferring one with a known lag. While data is still loading, the point
// must be very close.
function near(points, at, waits) {
  const far = p => Math.abs(p.at - at) + (p.lag == null ? .9 * zoom.step : 0)
  const next = at && points.reduce((best, p) => !best || far(p) < far(best) ? p : best, null)
  return next && Math.abs(next.at - at) < (waits ? zoom.step : zoom.span / 6) ? next : null
}

// pointed returns the time under the pointer.
const pointed = e => to - zoom.span + (e.clientX - picture.getBoundingClientRect().left) / picture.clientWidth * zoom.span

picture.onpointermove = e => {
  if (picked || e.pointerType === 'touch') return
  hovered = pointed(e)
  show()
}
picture.onclick = e => {
  picked = pointed(e)
  show()
}
function release() {
  picked = hovered = null
  picture.focus()
  show()
}
picture.onkeydown = e => {
  if (e.key === 'Escape') picked = hovered = null
  else {
    const all = points(), i = all.indexOf(near(all, held?.at ?? picked ?? hovered)), from = i < 0 ? all.length : i
    const next = { ArrowLeft: from - 1, ArrowDown: from - 1, ArrowRight: from + 1, ArrowUp: from + 1, PageUp: from - 10, PageDown: from + 10, Home: 0, End: all.length - 1 }[e.key]
    if (next == null || !all.length) return
    picked = all[Math.min(Math.max(next, 0), all.length - 1)].at
    if (next < 0 || picked <= to - zoom.span) scroll(-1)
    else if (next >= all.length && !follows) scroll(1)
  }
  e.preventDefault()
  show()
}
const scroll = by => box.scrollBy({ left: by * box.clientWidth / 2 })
$('zooms').onclick = e => {
  if (!e.target.dataset.zoom) return
  zoomed = true
  choose(e.target.dataset.zoom)
  ask()
  show()
}
$('earlier').onclick = () => scroll(-1.8)
$('later').onclick = () => scroll(1.8)
$('which').onchange = e => { which = e.target.value; show() }
new ResizeObserver(() => { if (id != null && report) { place(); show() } }).observe(box)
