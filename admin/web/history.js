// A group's lag history, scrollable over thirty days. Only the visible range is fetched, in chunks of one zoom span.
import { $, el, get, setChildren, setText } from './dom.js'
import { drawChart } from './chart.js'
import { topicFlag } from './command.js'
import { legend, markersOf } from './markers.js'
import { showPoint } from './point.js'
import { ago, count, duration, exactTime, number, sum, zoneOffset } from './format.js'

const minute = 60e3, hour = 60 * minute, day = 24 * hour, maxAge = 30 * day
const zooms = {
  minutes: { span: 10 * minute, step: 10e3 },
  hour: { span: hour, step: minute },
  day: { span: day, step: 20 * minute },
  month: { span: maxAge, step: 6 * hour },
}
const minRefresh = 30e3, maxRefresh = 10 * minute // the newest chunk is refetched once per step, within these bounds
const retryDelay = 10e3, scrollDebounce = 150 // ms

// State of the open group. Times are in ms since the epoch.
let groupId = null, report, fetchTimer
let peakReport // the report with the highest lag so far, which may fall between the history's samples
let chunks // fetched history, by zoom span and index
let oldest // start of the group's history
let zoom, zoomChosen
let viewEnd, live // end of the visible range, and whether it follows the current time
let selection // '', a topic, or topic:partition
let hoveredAt, pinnedAt, pinnedPoint

const scroller = $('scroller'), chart = $('chart'), selector = $('partition-select')

// openHistory resets the view for a group, or for none.
export function openHistory(id) {
  clearTimeout(fetchTimer)
  groupId = id
  report = peakReport = oldest = hoveredAt = pinnedAt = pinnedPoint = null
  chunks = new Map()
  live = true
  selection = ''
  selector.hidden = true // it still lists the previous group's partitions
  $('history').hidden = true
  zoomChosen = false
  setZoom('hour')
}

const lagOf = r => sum(r?.offsets?.map(o => o.lag) ?? [])

// updateHistory updates the view with the group's current report, which includes its changes.
export function updateHistory(newReport) {
  report = newReport
  if (lagOf(report) > lagOf(peakReport)) peakReport = report
  reveal()
  if (live) syncScroll()
  fetchVisible()
  render()
}

// reveal shows the chart once there is something to show. An unknown group may have been deleted, or may never have
// existed.
function reveal() {
  if (!$('history').hidden || !report.known && report.home === 'here' && !oldest) return
  $('history').hidden = false
  syncScroll()
}

function setZoom(name) {
  const middle = pinnedAt ?? viewEnd - zoom?.span / 2
  zoom = zooms[name]
  for (const button of $('zooms').children) button.ariaPressed = button.dataset.zoom === name
  if (!live || pinnedAt) {
    viewEnd = middle + zoom.span / 2
    live = viewEnd >= Date.now()
  }
  syncScroll()
}

// scrollStart returns the earliest time that can be scrolled to.
const scrollStart = () => Math.min(Date.now() - zoom.span, Math.max(Date.now() - maxAge, oldest ?? Infinity))

// syncScroll moves the scrollbar to the visible range.
function syncScroll() {
  const now = Date.now(), total = now - scrollStart()
  if (live) viewEnd = now
  // In pixels: with %, resizing the window would scroll.
  $('scroll-area').style.width = Math.round(total / zoom.span * scroller.clientWidth) + 'px'
  scroller.scrollLeft = (viewEnd - zoom.span - scrollStart()) / total * scroller.scrollWidth
}

scroller.onscroll = () => {
  const right = scroller.scrollLeft + scroller.clientWidth
  live = right >= scroller.scrollWidth - 2
  viewEnd = live ? Date.now() : scrollStart() + right / scroller.scrollWidth * (Date.now() - scrollStart())
  clearTimeout(fetchTimer)
  fetchTimer = setTimeout(fetchVisible, scrollDebounce)
  render()
}

// fetchVisible fetches the visible chunks, and refetches the newest one as it grows.
async function fetchVisible() {
  clearTimeout(fetchTimer)
  if (groupId == null || document.hidden) return
  const { span, step } = zoom, id = groupId, refresh = Math.min(Math.max(step, minRefresh), maxRefresh)
  for (let n = Math.floor((viewEnd - 1) / span); n >= Math.floor((viewEnd - span) / span); n--) {
    const key = `${span} ${n}`, cached = chunks.get(key), until = Math.min((n + 1) * span, Date.now())
    if (cached?.loading || cached?.expires > Date.now() || (n + 1) * span <= oldest) continue
    const chunk = { ...cached, loading: true, span }
    chunks.set(key, chunk)
    const [since, to] = [n * span, until].map(at => new Date(at).toISOString())
    const { data, error } = await get('lag', { group: id, since, until: to, step: step / 1000 + 's' })
    if (groupId !== id) return
    Object.assign(chunk, { error, loading: false })
    if (data) {
      Object.assign(chunk, { data, times: data.moments.map(t => Date.parse(t)) })
      oldest = Date.parse(data.oldest) || null
    }
    const isFinal = until === (n + 1) * span
    chunk.expires = Date.now() + (error || data.trouble ? retryDelay : isFinal ? Infinity : refresh)
    reveal()
    if (!zoomChosen && oldest) {
      zoomChosen = true
      if (Date.now() - oldest < zooms.minutes.span) { // the group is new
        setZoom('minutes')
        return fetchVisible()
      }
    }
    if (live) syncScroll()
    updateSelector()
    render()
  }
}

function updateSelector() {
  const partitions = [...chunks.values()].findLast(c => c.data)?.data.partitions
  if (!partitions) return
  const topics = new Set(partitions.map(p => p.topic))
  const values = ['', ...topics.size > 1 ? topics : [],
    ...partitions.length > 1 ? partitions.map(p => p.topic + ':' + p.partition) : []]
  setChildren(selector, values.map(value => el('option', { value }, value.replace(':', '-') || 'All partitions')))
  selector.hidden = values.length < 2
  selector.value = selection
}

const isSelected = p => !selection || p.topic === selection || p.topic + ':' + p.partition === selection

// visiblePoints returns the points in the visible range, oldest first. It includes those from finer zoom levels and
// from reports, so that a peak stays in the chart once it was shown.
function visiblePoints() {
  const points = new Map(), isVisible = at => at >= viewEnd - zoom.span - zoom.step && at <= viewEnd + zoom.step
  for (const { span, times, data } of chunks.values()) {
    times?.forEach((at, index) => {
      if (span > zoom.span || !isVisible(at)) return
      const lag = selection ? sum(data.partitions.filter(isSelected).map(p => p.lag[index])) : data.lag[index]
      if (lag != null || !points.has(at)) points.set(at, { at, lag, data, index })
    })
  }
  for (const r of [peakReport, report]) {
    const at = Date.parse(r?.now), offsets = r?.offsets?.filter(isSelected)
    if (offsets?.length && isVisible(at)) points.set(at, { at, lag: lagOf({ offsets }), offsets })
  }
  return [...points.values()].sort((a, b) => a.at - b.at)
}

// offsetsAt returns the offsets of the selected partitions at a point. An unknown offset is null.
const offsetsAt = ({ data, index, offsets }) => data
  ? data.partitions.filter(isSelected).map(p => ({ topic: p.topic, partition: p.partition, offset: p.offsets[index] }))
  : offsets.map(o => ({ topic: o.topic, partition: o.partition, offset: o.offset < 0 ? null : o.offset }))

function statusText(points, markers, loading) {
  const error = [...chunks.values()].find(c => c.error)?.error
  if (points.length < 2 && (error || loading)) return error || 'Loading…'
  const peak = points.reduce((n, p) => Math.max(n, p.lag ?? 0), 0)
  const gap = points.slice(1).reduce((n, p, i) => Math.max(n, p.at - points[i].at), 0)
  const spacing = ` · samples are up to ${duration(Math.ceil(gap / 1000))} apart, and miss peaks in between`
  const upstreamError = points.find(p => p.data?.trouble)?.data.trouble
  const truncated = points.findLast(p => p.data?.more)?.data, covered = truncated?.partitions.length
  return (points.some(p => p.lag != null) ? `Highest sample: ${number(peak)}${gap ? spacing : ''}` : 'No data') +
    ` · times in UTC${zoneOffset()}` +
    (truncated ? ` · covers only the first ${number(covered)} of ${number(covered + truncated.more)} partitions` : '') +
    legend(markers.filter(m => m.at > viewEnd - zoom.span && m.at <= viewEnd)) +
    (upstreamError ? ` · some past end offsets are unavailable from the upstream cluster (${upstreamError})` : '')
}

// undoCommand returns the command that rewinds the selected partitions, as the parts before and after its time.
function undoCommand() {
  const [topic, partition] = selection.split(/:(?=\d+$)/)
  const data = [...chunks.values()].findLast(c => c.data && (!topic || c.data.quoted.topics[topic]))?.data
  return data?.undo && [data.undo[0], (topic ? topicFlag(data.quoted, topic, partition) + ' ' : '') + data.undo[1]]
}

function render() {
  if (groupId == null || !report) return
  const points = visiblePoints(), loading = [...chunks.values()].some(c => c.loading)
  if (pinnedPoint?.pinnedAt !== pinnedAt || pinnedPoint.selection !== selection) pinnedPoint = null
  if (pinnedAt && !pinnedPoint) { // keep the pinned point at coarser zoom levels
    const found = nearest(points, pinnedAt, loading)
    pinnedPoint = found && { ...found, pinnedAt, selection }
  }
  const selected = pinnedPoint ?? nearest(points, pinnedAt ?? hoveredAt, loading)
  const markers = markersOf(report)
  const width = Math.max(scroller.clientWidth, 200)
  drawChart(chart, { from: viewEnd - zoom.span, to: viewEnd, width, points, markers, selected })
  setText($('history-status'), statusText(points, markers, loading))
  const current = selected ?? points.at(-1)
  chart.ariaValueText = current ? describe(current) : 'no data'
  chart.ariaValueMin = 0
  chart.ariaValueMax = Math.max(0, points.length - 1)
  chart.ariaValueNow = Math.max(0, points.findIndex(p => p.at === current?.at))
  showPoint(selected && { ...selected, partitions: offsetsAt(selected) }, {
    undo: undoCommand(),
    members: report.members?.length ?? 0,
    followsLive: report.home === 'here' && report.home_reason !== 'transactions' && report.protocol_type === 'consumer',
    unpin: pinnedAt != null && unpin,
    markers: selected ? markers.filter(m => Math.abs(m.at - selected.at) <= zoom.step) : [],
  })
}

const describe = p =>
  `${exactTime(p.at)}, ${ago(p.at)}: ${p.lag == null ? 'lag unknown' : count(p.lag, 'record') + ' behind'}`

// nearest returns the point closest to a time, preferring one with a known lag. While data is still loading, the point
// must be very close.
function nearest(points, at, loading) {
  const distance = p => Math.abs(p.at - at) + (p.lag == null ? .9 * zoom.step : 0)
  const point = at && points.reduce((best, p) => !best || distance(p) < distance(best) ? p : best, null)
  return point && Math.abs(point.at - at) < (loading ? zoom.step : zoom.span / 6) ? point : null
}

const timeAtPointer = e =>
  viewEnd - zoom.span + (e.clientX - chart.getBoundingClientRect().left) / chart.clientWidth * zoom.span
const scrollScreens = n => scroller.scrollBy({ left: n * scroller.clientWidth })

// unpin deselects the pinned point, if there is one.
export function unpin() {
  if (!pinnedAt) return
  pinnedAt = hoveredAt = null
  chart.focus({ preventScroll: true })
  render()
}

chart.onpointermove = e => {
  if (pinnedAt || e.pointerType === 'touch') return
  hoveredAt = timeAtPointer(e)
  render()
}
chart.onclick = e => {
  pinnedAt = timeAtPointer(e)
  render()
}
chart.onkeydown = e => {
  const points = visiblePoints(), found = points.indexOf(nearest(points, pinnedPoint?.at ?? pinnedAt ?? hoveredAt))
  const i = found < 0 ? points.length : found
  const next = {
    ArrowLeft: i - 1, ArrowDown: i - 1, ArrowRight: i + 1, ArrowUp: i + 1,
    PageUp: i - 10, PageDown: i + 10, Home: 0, End: points.length - 1,
  }[e.key]
  if (next == null || !points.length) return
  pinnedAt = points[Math.min(Math.max(next, 0), points.length - 1)].at
  if (next < 0 || pinnedAt <= viewEnd - zoom.span) scrollScreens(-.5)
  else if (next >= points.length && !live) scrollScreens(.5)
  e.preventDefault()
  render()
}
$('zooms').onclick = e => {
  if (!e.target.dataset.zoom) return
  zoomChosen = true
  setZoom(e.target.dataset.zoom)
  fetchVisible()
  render()
}
$('earlier').onclick = () => scrollScreens(-.9)
$('later').onclick = () => scrollScreens(.9)
selector.onchange = () => { selection = selector.value; render() }
new ResizeObserver(() => { if (groupId != null && report) { syncScroll(); render() } }).observe(scroller)
