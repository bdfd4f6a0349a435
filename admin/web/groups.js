// The headline and the group table, with filtering, sorting and paging.
import { $, fill, make, set } from '/dashboard/dom.js'
import { badge, how, number, part, rank, span, statuses, time } from '/dashboard/words.js'

const step = 50 // rows per page
const rows = new Map() // by group
let groups, sidecar, by = 'status', down = false, most = step, only = null // the latest data, and the sort, paging and filter settings

export const rowOf = id => rows.get(id)
export const link = id => make('a', { href: '#group=' + encodeURIComponent(id), title: id }, id || '""')

// showGroups renders the groups. told is the sidecar's status.
export function showGroups(now, told) {
  groups = now
  sidecar = told
  show()
}

const say = (n, total, s) => total === 1 ? `The only group ${s.one}` : `${number(n)} of ${number(total)} groups ${n === 1 ? s.one : s.all}`

function headline(counts, total) {
  if (sidecar.upstream.error) return 'Your Kafka does not answer'
  const bad = statuses.find((s, i) => s.one && counts[i])
  const known = total - counts[statuses.length - 1]
  if (bad) return say(counts[rank(bad.name)], total, bad)
  if (!total) return 'No groups yet'
  if (!known) return total === 1 ? 'One group' : `${number(total)} groups`
  return known < total ? `${number(known)} of ${number(total)} groups are known to be well` : total === 1 ? 'The only group is well' : `All ${number(total)} groups are well`
}

function row(g, highest) {
  let r = rows.get(g.group)
  if (!r) {
    const cell = c => make('td', { className: c, role: 'cell' })
    r = make('tr', { role: 'row' }, make('th', { scope: 'row', role: 'rowheader' }, link(g.group)),
      cell('how'), cell('n lag'), cell('n'), cell('n wide'), cell('n wide'), cell('wide'))
    rows.set(g.group, r)
  }
  const [, status, lag, behind, members, partitions, state] = r.cells
  const about = `${how(g) ?? ''} ${g.status_since ?? ''} ${g.refused?.why ?? ''}`
  if (status.about !== about) {
    status.about = about
    status.replaceChildren(badge(how(g)), ...!g.refused && g.status_since ? [' ', make('small', {}, time(g.status_since, true))] : [])
    if (g.refused) status.firstChild.title = `${g.refused.client_id || 'A client'} wanted ${g.refused.asked}: ${g.refused.why}`
  }
  set(lag, number(g.lag))
  lag.style.setProperty('--part', part(g.lag, highest))
  set(behind, span(g.behind_seconds && Math.round(g.behind_seconds)))
  set(members, number(g.members))
  set(partitions, number(g.offsets))
  set(state, g.state === 'Dead' ? '–' : g.state.replace('Rebalance', '\u200bRebalance') + (g.group_type === 'consumer' ? '\u200b/consumer' : '') + (g.home === 'here' ? '' : `, ${g.home}` + (g.home_reason ? ` (${g.home_reason})` : '')))
  return r
}

// order filters and sorts the groups. Ties stay in name order, so rows do not move needlessly.
function order(all, wanted) {
  const some = all.filter(g => (only == null || rank(how(g)) === only) &&
    (!wanted || g.group.toLowerCase().includes(wanted) || g.state.toLowerCase().includes(wanted) || g.home.includes(wanted)))
  if (by === 'group') return down ? some.reverse() : some
  if (by === 'status') {
    const alike = statuses.map(() => [])
    for (const g of some) alike[rank(how(g))].push(g)
    return (down ? alike.reverse() : alike).flat()
  }
  const before = (x, y) => x === y ? 0 : x == null ? 1 : y == null ? -1 : (x < y ? -1 : 1) * (down ? -1 : 1) // unknown values last
  return some.sort((a, b) => before(a[by], b[by]))
}

function show() {
  if (!groups) return
  const all = groups.groups ?? [], wanted = $('filter').value.trim().toLowerCase(), total = all.length + groups.more
  const counts = statuses.map(s => groups.counts?.[s.name] ?? 0) // present in a preview, which has only some groups
  if (!groups.counts) for (const g of all) counts[rank(how(g))]++
  const text = headline(counts, total)
  set($('headline'), text)
  $('headline').className = sidecar.upstream.error ? 'stalled' : statuses.find((s, i) => counts[i])?.name ?? ''
  if (only != null && !counts[only]) only = null
  const known = counts.slice(0, -1).some(n => n)
  fill($('counts'), !known ? [] : statuses.flatMap((s, i) => !counts[i] ? [] : [make('button', { type: 'button', className: 'status ' + (s.name || 'unknown'), title: s.means,
    ariaPressed: only === i, onclick: () => { only = only === i ? null : i; most = step; show() } }, `${number(counts[i])} ${s.name || 'not known'}`)]))

  const some = order(all, wanted), there = new Set(all.map(g => g.group))
  for (const id of rows.keys()) if (!there.has(id)) rows.delete(id)
  const highest = all.reduce((n, g) => Math.max(n, g.lag ?? 0), 0)
  const shown = some.slice(0, most).map(g => row(g, highest)), body = $('groups').tBodies[0]
  if (shown.length !== body.rows.length || shown.some((r, i) => r !== body.rows[i])) {
    const had = document.activeElement
    body.replaceChildren(...shown)
    if (had !== document.activeElement) had.focus({ preventScroll: true })
  }
  $('filter').hidden = all.length < 8 && !wanted
  $('groups').hidden = !some.length
  set($('count'), wanted || only != null ? `${number(some.length)} of ${number(total)}` : groups.more && !groups.counts ? `the first ${number(all.length)} of ${number(total)} by name`
    : total && sidecar.upstream.error ? 'as they were last known' : '')
  $('more').hidden = some.length <= most
  set($('more'), `Show ${Math.min(step, some.length - most)} more of ${number(some.length)}`)
  $('none').hidden = some.length > 0
  if (!some.length) {
    fill($('none'), all.length ? [`No group matches “${wanted}”.`]
      : [`Connect a consumer to ${sidecar.listen}, and its group is here:`, make('code', {}, `kcat -b ${sidecar.listen} -G my-group -X auto.offset.reset=earliest hello`)])
  }
}

$('filter').oninput = () => { most = step; show() }
$('more').onclick = () => { most += step; show() }
$('groups').onclick = e => {
  const key = e.target.dataset.by, r = e.target.closest('tbody tr')
  if (r && e.target.tagName !== 'A' && !getSelection().toString()) location.hash = r.querySelector('a').hash
  if (!key) return
  down = key === by ? !down : !['group', 'state', 'status'].includes(key) // numbers start in descending order
  by = key
  for (const th of $('groups').tHead.rows[0].cells) th.ariaSort = th.firstChild.dataset.by === by ? down ? 'descending' : 'ascending' : null
  show()
}
