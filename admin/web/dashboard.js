// Entry point: switches between views and manages the event stream.
import { $, fill, set } from '/dashboard/dom.js'
import { rowOf, showGroups } from '/dashboard/groups.js'
import { rebalances, refusals } from '/dashboard/lately.js'
import { showSidecars } from '/dashboard/sidecars.js'

let told, groups, failing = '' // the latest events, and the error if groups is stale

// The group detail view has its own URL. Its modules load lazily, to speed up the first render.
let open = null
const one = () => import('/dashboard/one.js')

function route() {
  const was = open, at = location.hash.match(/^#group=(.*)/)
  try { open = at && decodeURIComponent(at[1]) } catch { open = null }
  $('all').hidden = open != null
  $('one').hidden = open == null
  document.body.classList.toggle('open', open != null)
  if (open === was) return
  one().then(o => o.openGroup(open))
  entitle()
  if (open == null) {
    const r = rowOf(was)
    r?.isConnected && r.querySelector('a').focus()
    return
  }
  set($('name'), open || '""')
  $('name').focus()
  scrollTo(0, 0)
}

const entitle = () => { document.title = (open || $('headline').textContent) + ' – offset-sidecar' }

// The event stream is closed while the tab is hidden, and reconnects until the sidecar is back.
let stream, again, silent, since, last = new Date()
const trouble = text => {
  $('trouble').hidden = !text
  set($('trouble'), text)
}
function lost(why, wait = 2000) {
  stream?.close()
  clearTimeout(silent)
  clearTimeout(again)
  since ??= last.toLocaleTimeString([], { timeStyle: 'long' })
  document.body.classList.add('stale')
  trouble(why ?? `This sidecar has not answered since ${since}. Trying again …`)
  again = setTimeout(connect, wait)
}
function show(now = groups) {
  showGroups(now, told)
  entitle()
}
function connect() {
  clearTimeout(again)
  clearTimeout(silent)
  stream?.close()
  if (document.hidden) return
  stream = new EventSource('/live')
  const heard = () => {
    last = new Date()
    clearTimeout(silent)
    silent = setTimeout(lost, 20000)
  }
  const on = (event, then) => stream.addEventListener(event, e => {
    heard()
    then(JSON.parse(e.data))
  })
  silent = setTimeout(lost, 20000)
  stream.onerror = () => lost()
  on('alive', () => { })
  on('full', () => lost('Too many of these pages are open. Close one; trying again …', 10000))
  on('sidecars', now => {
    if (told && told.version !== now.version) return location.reload() // the dashboard may have changed too
    if (since) one().then(o => o.ask())
    since = null
    told = now
    document.body.classList.remove('stale')
    trouble(failing)
    showSidecars(told, groups?.upstream_offsets)
    if (groups) show()
  })
  on('first', now => { if (!groups) show(now) })
  on('groups', now => {
    failing = now.error ? 'No sidecar answers for the groups just now: they are shown as they were last known.' : ''
    trouble(failing)
    if (failing) return groups || set($('headline'), 'How your groups are is not known just now')
    groups = now
    showSidecars(told, groups.upstream_offsets)
    show()
    one()
    fill($('rebalances'), rebalances(groups.rebalances, true))
    $('refused').hidden = !groups.refusals?.length
    fill($('refusals'), refusals(groups.refusals ?? [], true))
  })
}

onhashchange = route
document.onvisibilitychange = () => { connect(); one().then(o => o.ask()) }
route()
connect()
