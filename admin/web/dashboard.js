// Entry point: switches between views and manages the event stream.
import { $, setChildren, setText } from '/dashboard/dom.js'
import { rowOf, showGroups } from '/dashboard/groups.js'
import { rebalanceItems, rejectionItems } from '/dashboard/events.js'
import { exactTime, setZone } from '/dashboard/format.js'
import { showDisconnected, showSidecars } from '/dashboard/sidecars.js'

const silenceTimeout = 20000 // ms without an event before the stream counts as lost

let overview, groups // the latest 'sidecars' and 'groups' events
let groupsError = '' // set while groups is stale
let openId = null // the group in the detail view

// The group detail view has its own URL. Its modules load lazily, to speed up the first render.
const loadDetail = () => import('/dashboard/detail.js')
const refreshDetail = () => loadDetail().then(detail => detail.refresh())

function route() {
  const previous = openId, match = location.hash.match(/^#group=(.*)/)
  try { openId = match && decodeURIComponent(match[1]) } catch { openId = null }
  $('overview').hidden = openId != null
  $('detail').hidden = openId == null
  if (openId === previous) return
  loadDetail().then(detail => detail.openGroup(openId))
  updateTitle()
  if (openId == null) {
    const row = rowOf(previous)
    if (row?.isConnected) row.querySelector('a').focus()
    return
  }
  setText($('name'), openId || '""')
  $('name').focus()
  scrollTo(0, 0)
}

function updateTitle() {
  document.title = (openId || $('headline').textContent) + ' – offset-sidecar'
}

// showError says why the page is stale, or with '' that it is current.
function showError(text) {
  document.body.classList.toggle('stale', !!text)
  $('error').hidden = !text
  setText($('error'), text)
}

function render(data = groups) {
  showGroups(data, overview)
  updateTitle()
}

let stream, reconnectTimer, silenceTimer, disconnectedSince, lastEventAt = new Date()

function onDisconnect(message, retryDelay = 2000) {
  stream?.close()
  clearTimeout(silenceTimer)
  clearTimeout(reconnectTimer)
  disconnectedSince ??= exactTime(lastEventAt)
  showDisconnected()
  showError(message ?? `No response from this sidecar since ${disconnectedSince}. Reconnecting…`)
  reconnectTimer = setTimeout(connect, retryDelay)
}

function onSidecars(data) {
  if (overview && overview.version !== data.version) return location.reload() // the dashboard may have changed too
  if (disconnectedSince) refreshDetail()
  disconnectedSince = null
  overview = data
  setZone(data.utc_offset_seconds ?? 0)
  showError(groupsError)
  showSidecars(overview, groupsError ? null : groups)
  if (groups) render()
}

function onGroups(data) {
  groupsError = data.error ? 'Cannot load groups from the active sidecar. Showing the last known state.' : ''
  showError(groupsError)
  if (groupsError) {
    showSidecars(overview, null)
    if (!groups) setText($('headline'), 'Group status is unavailable')
    return
  }
  groups = data
  showSidecars(overview, groups)
  render()
  loadDetail().then(detail => detail.setOverview(overview))
  setChildren($('rebalances'), rebalanceItems(groups.rebalances, true))
  $('rejected').hidden = !groups.refusals?.length
  setChildren($('rejections'), rejectionItems(groups.refusals ?? [], true))
}

// connect opens the event stream, or closes it while the tab is hidden. It retries until the sidecar is back.
function connect() {
  clearTimeout(reconnectTimer)
  clearTimeout(silenceTimer)
  stream?.close()
  if (document.hidden) return
  stream = new EventSource('/live')
  const on = (name, handler) => stream.addEventListener(name, event => {
    lastEventAt = new Date()
    clearTimeout(silenceTimer)
    silenceTimer = setTimeout(onDisconnect, silenceTimeout)
    handler(JSON.parse(event.data))
  })
  silenceTimer = setTimeout(onDisconnect, silenceTimeout)
  stream.onerror = () => onDisconnect()
  on('alive', () => { })
  on('full', () => onDisconnect('Too many dashboards are open for this sidecar. Close one. Retrying…', 10000))
  on('sidecars', onSidecars)
  on('first', preview => { if (!groups) render(preview) })
  on('groups', onGroups)
}

// Esc closes the sidecars' panel, or else unpins the chart, wherever the focus is.
onkeydown = ({ key }) => {
  if (key !== 'Escape') return
  if ($('panel').open) $('panel').open = false
  else loadDetail().then(detail => detail.unpin())
}
onhashchange = route
document.onvisibilitychange = () => { connect(); refreshDetail() }
route()
connect()
