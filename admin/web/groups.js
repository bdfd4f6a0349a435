// The headline and the group table, with filtering, sorting and paging.
import { $, el, muted, setChildren, setText } from './dom.js'
import { command } from './command.js'
import { duration, number, rate, sum, time } from './format.js'
import { pauseNotes } from './pauses.js'
import { badge, causeOf, hasBacklog, label, meaningOf, pauseOf, rank, statuses, totalLag } from './status.js'
import { sparkline } from './trend.js'

const pageSize = 25
const rows = new Map() // by group id
let groups, overview // the latest data
let sortKey = 'status', descending = false, rowLimit = pageSize
let statusFilter = null // a rank, or null for all groups

export const rowOf = id => rows.get(id)
export const groupLink = id => el('a', { href: '#group=' + encodeURIComponent(id), title: id }, id || '""')

// showGroups renders the latest 'groups' and 'sidecars' events.
export function showGroups(newGroups, newOverview) {
  groups = newGroups
  overview = newOverview
  render()
}

// headline summarizes the worst problem. counts holds the number of groups per status.
function headline(counts, total, backlogs) {
  if (overview.upstream.error) return 'Upstream cluster is unreachable'
  const problem = statuses.find((status, i) => status.singular && counts[i])
  if (problem) {
    const n = counts[rank(problem.name)]
    if (total === 1) return `The only group ${problem.singular}`
    const unhealthy = sum(counts.slice(0, rank('moving')))
    if (unhealthy > n) return `${number(unhealthy)} of ${number(total)} groups need attention`
    return `${number(n)} of ${number(total)} groups ${n === 1 ? problem.singular : problem.plural}`
  }
  if (backlogs && total === 1) return 'The only group has a backlog'
  if (backlogs) return `${number(backlogs)} of ${number(total)} groups ${backlogs === 1 ? 'has' : 'have'} a backlog`
  const known = total - counts[statuses.length - 1]
  if (!total) return 'No groups yet'
  if (!known) return total === 1 ? '1 group' : `${number(total)} groups`
  if (known < total) return `${number(known)} of ${number(total)} groups healthy, ${number(total - known)} ${label('')}`
  return total === 1 ? 'The only group is healthy' : `All ${number(total)} groups are healthy`
}

const ownerOf = g => ({ upstream: 'upstream', '': '' })[g.home] ?? 'migrating'

// ownerText returns a group's owner and the reason for it, unless the sidecars own it.
const ownerText = g => g.home === 'here' ? '' : ownerOf(g) + (g.home_reason ? ` (${g.home_reason})` : '')

function causeCell(g) {
  const cause = causeOf(g), since = g.status_since ? time(g.status_since, true) : ''
  return [cause && el('div', { title: cause }, cause, ' ', el('small', {}, since)),
    pauseOf(g) && muted('p', pauseOf(g)),
    ...pauseNotes(g.pauses, g.limit).map(note => muted('p', note))]
}

// Each column has a heading, a class, the key to sort by, and its content. A phone omits those with the class "wide".
const columns = [
  ['Group', '', 'group', g => [groupLink(g.group), el('small', {}, ownerText(g))]],
  ['Status', 'health', 'status', g => badge(g.status)],
  ['Cause', 'cause', null, causeCell],
  ['Lag trend', 'trend', null, g => sparkline(g.activity)],
  ['Lag', 'num', 'lag', g => totalLag(g.lag, g.activity?.uncommitted?.partitions)],
  ['Behind', 'num wide', 'behind_seconds', g => duration(g.behind_seconds && Math.round(g.behind_seconds))],
  ['Consumed', 'num', 'consumed', g => rate(g.activity?.rates?.consumed)],
  ['Produced', 'num', 'produced', g => rate(g.activity?.rates?.produced)],
  ['Members', 'num wide', 'members', g => number(g.members)],
]

function headerCell([heading, className, key]) {
  const button = key && el('button', {}, heading)
  if (key) button.dataset.sort = key
  const ariaSort = key !== sortKey ? null : descending ? 'descending' : 'ascending'
  return el('th', { className, role: 'columnheader', ariaSort }, button ?? heading)
}

// updateRow returns the up-to-date row of a group, creating it if needed.
function updateRow(g) {
  if (!rows.has(g.group)) rows.set(g.group, el('tr', { role: 'row' }))
  const row = rows.get(g.group)
  row.className = g.status ?? ''
  setChildren(row, columns.map(([, className, , content], i) =>
    el(i ? 'td' : 'th', { className, role: i ? 'cell' : 'rowheader' }, ...[content(g)].flat())))
  return row
}

// textsOf returns the texts that a group's row shows, which a search matches.
const textsOf = g => [g.group, ownerText(g), label(g.status), causeOf(g), pauseOf(g), ...pauseNotes(g.pauses, g.limit)]

// filterAndSort returns the groups to list. Ties stay in name order, so rows do not move needlessly.
function filterAndSort(all, query) {
  const matches = all.filter(g => (statusFilter == null || rank(g.status) === statusFilter) &&
    (!query || textsOf(g).some(text => text.toLowerCase().includes(query))))
  if (sortKey === 'group') return descending ? matches.reverse() : matches
  if (sortKey === 'status') {
    const buckets = statuses.map(() => [])
    const healthy = rank('moving'), backlogs = []
    for (const g of matches) {
      const severity = rank(g.status)
      if (severity >= healthy && hasBacklog(g)) backlogs.push(g)
      else buckets[severity].push(g)
    }
    // As in report.WorstFirst, a backlog ranks between the problems and the healthy groups.
    buckets.splice(healthy, 0, backlogs.sort((a, b) => b.lag - a.lag))
    return (descending ? buckets.reverse() : buckets).flat()
  }
  // Unknown values sort last in both directions.
  const compare = (x, y) => x === y ? 0 : x == null ? 1 : y == null ? -1 : (x < y ? -1 : 1) * (descending ? -1 : 1)
  const value = g => g[sortKey] ?? g.activity?.rates?.[sortKey]
  return matches.sort((a, b) => compare(value(a), value(b)))
}

function filterButton(i, n) {
  const { name } = statuses[i]
  const onclick = () => {
    statusFilter = statusFilter === i ? null : i
    rowLimit = pageSize
    render()
  }
  const props = { type: 'button', className: 'status ' + (name || 'unknown'), title: meaningOf(statuses[i]) }
  return el('button', { ...props, ariaPressed: statusFilter === i, onclick }, `${number(n)} ${label(name)}`)
}

function renderRows(all, matches) {
  const ids = new Set(all.map(g => g.group))
  for (const id of rows.keys()) if (!ids.has(id)) rows.delete(id)
  const visible = matches.slice(0, rowLimit).map(updateRow), body = $('groups').tBodies[0]
  if (visible.length === body.rows.length && visible.every((row, i) => row === body.rows[i])) return
  const focused = document.activeElement
  body.replaceChildren(...visible)
  if (focused !== document.activeElement) focused.focus({ preventScroll: true })
}

function render() {
  if (!groups) return
  const all = groups.groups ?? [], query = $('filter').value.trim().toLowerCase(), total = all.length + groups.more
  const counts = statuses.map(s => groups.counts?.[s.name] ?? 0) // present in a preview, which has only some groups
  if (!groups.counts) for (const g of all) counts[rank(g.status)]++
  const note = groups.measuring ? '; statuses are being measured again' : ''
  setText($('headline'), headline(counts, total, all.filter(hasBacklog).length) + note)
  $('headline').className = overview.upstream.error ? 'stalled' : statuses.find((_, i) => counts[i])?.name ?? ''
  if (statusFilter != null && !counts[statusFilter]) statusFilter = null
  const anyKnown = counts.slice(0, -1).some(n => n)
  setChildren($('counts'), anyKnown ? counts.flatMap((n, i) => n ? [filterButton(i, n)] : []) : [])

  const matches = filterAndSort(all, query)
  setChildren($('groups').tHead.rows[0], columns.map(headerCell))
  renderRows(all, matches)
  $('filter').hidden = all.length < 10 && !query
  $('groups').hidden = !matches.length
  setText($('count'), query || statusFilter != null ? `${number(matches.length)} of ${number(total)}`
    : groups.more && !groups.counts ? `first ${number(all.length)} of ${number(total)}, by name`
      : total && overview.upstream.error ? 'last known state' : '')
  $('more').hidden = matches.length <= rowLimit
  setText($('more'), `Show ${Math.min(pageSize, matches.length - rowLimit)} more of ${number(matches.length)}`)
  $('empty').hidden = matches.length > 0
  if (!matches.length) {
    setChildren($('empty'), all.length ? [`No group matches “${query}”.`] : [
      `Connect a consumer to ${overview.listen} and its group will appear here:`,
      command(`kcat -b ${overview.listen} -G my-group -X auto.offset.reset=earliest hello`)])
  }
}

$('filter').oninput = () => { rowLimit = pageSize; render() }
$('more').onclick = () => { rowLimit += pageSize; render() }
$('groups').onclick = ({ target }) => {
  const key = target.dataset.sort, row = target.closest('tbody tr')
  if (row && target.tagName !== 'A' && !getSelection().toString()) location.hash = row.querySelector('a').hash
  if (!key) return
  descending = key === sortKey ? !descending : !['group', 'status'].includes(key) // numbers start descending
  sortKey = key
  render()
}
