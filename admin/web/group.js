// Renders one group: status, advice, partitions, members and rejected requests.
import { el } from '/dashboard/dom.js'
import { rebalanceItems, rejectionItems } from '/dashboard/events.js'
import { badge, barWidth, count, duration, number, rank, time, worst } from '/dashboard/format.js'

const maxPartitions = 1000 // per topic

const section = (title, ...children) => [el('h3', {}, title), ...children]
const listItems = lines => lines.map(line => el('li', {}, line))
const listSection = (title, lines) => lines?.length ? section(title, el('ul', { className: 'list' }, ...listItems(lines))) : []
// swatch renders the colour of the member with index i, or an empty box for no member.
const swatch = i => el('i', { className: i == null ? 'unassigned' : 'colour' + i % 12 })

// groupSummary renders the summary, status and advice of a group's report.
export function groupSummary(g) {
  const out = [el('p', {}, g.summary)] // first, because the status covers only the partitions' progress
  if (g.status && !g.status_outdated) {
    out.push(el('p', { className: 'health' },
      badge(g.status), ' ', g.status_since ? time(g.status_since, true) : '', g.status_why && ' · ' + g.status_why))
  }
  if (g.advice?.length) {
    out.push(el('div', { className: 'advice' }, el('b', {}, 'What to do'), el('ul', {}, ...listItems(g.advice))))
  }
  return out
}

// groupSections renders the group's partitions, members and recent events.
export function groupSections(g) {
  const owners = new Map(), topics = new Map(), out = [] // owners maps topic/partition to a member's index
  g.members?.forEach((m, i) => m.partitions?.forEach(t => t.partitions?.forEach(p => owners.set(t.topic + '/' + p, i))))
  for (const o of g.offsets ?? []) {
    if (!topics.has(o.topic)) topics.set(o.topic, [])
    topics.get(o.topic).push(o)
  }
  const maxLag = Math.max(...(g.offsets ?? []).map(o => o.lag ?? 0), 0) // one scale, so that bars are comparable
  const worstRank = offsets => rank(worst(offsets.map(o => o.status)))
  for (const [name, offsets] of [...topics].sort(([, a], [, b]) => worstRank(a) - worstRank(b))) {
    out.push(...topicSection(g, name, offsets, owners, maxLag))
  }
  if (g.refusals?.length) {
    out.push(...section('Rejected requests', el('ul', { className: 'rejections' }, ...rejectionItems(g.refusals))))
  }
  if (g.notes?.length) {
    const items = g.notes.map((note, i) => el('li', {}, swatch(i), el('span', {}, note)))
    out.push(...section('Members', el('ul', { className: 'list members' }, ...items)))
  }
  out.push(...listSection('Offsets in open transactions', g.open_transactions))
  out.push(...listSection('Committing clients', g.committers))
  if (g.home !== 'upstream') {
    out.push(...section('Recent rebalances', el('ol', { className: 'timeline' }, ...rebalanceItems(g.rebalances))))
  }
  return out
}

function topicSection(g, name, offsets, owners, maxLag) {
  const statusCell = o => el('span', {}, badge(o.status), ' ',
    rank(o.status) < rank('moving') && o.status_since ? el('small', {}, time(o.status_since, true)) : '')
  const memberCell = o => {
    const i = owners.get(o.topic + '/' + o.partition), m = g.members?.[i]
    return el('span', { title: m?.member ?? '' }, swatch(i), m ? m.instance || m.pod || m.client_id || m.member : 'none')
  }
  const columns = [ // heading, class, content
    ['Partition', 'partition', o => o.partition],
    ...offsets.some(o => o.status) ? [['Status', 'health', statusCell]] : [],
    ['Lag', 'num lag', o => number(o.lag)],
    ['Behind', 'num', o => duration(o.behind_seconds && Math.round(o.behind_seconds))],
    ['Offset', 'num wide', o => number(o.offset)],
    ['End', 'num wide', o => number(o.end)],
    ['Committed', 'num wide', o => time(o.committed)],
    ['Member', 'member', memberCell],
  ]
  const row = o => {
    const cells = columns.map(([, className, content]) => el('td', { className, role: 'cell' }, content(o)))
    const tr = el('tr', { role: 'row' }, ...cells)
    tr.querySelector('.lag').style.setProperty('--bar-width', barWidth(o.lag, maxLag))
    return tr
  }
  const order = o => Math.min(rank(o.status), rank('behind')) // unhealthy partitions first; the rest keep their order
  const rows = offsets.toSorted((a, b) => order(a) - order(b)).slice(0, maxPartitions).map(row)
  const headings = columns.map(([text, className]) => el('th', { scope: 'col', role: 'columnheader', className }, text))
  const lag = offsets.reduce((n, o) => o.lag == null ? n : n + o.lag, null)
  const out = section(
    el('span', {}, name, ' ', lag == null ? '' : el('span', { className: 'muted' }, `lag\u00a0${number(lag)}`)),
    el('table', { className: 'partitions', role: 'table', ariaLabel: 'Partitions of ' + name },
      el('thead', { role: 'rowgroup' }, el('tr', { role: 'row' }, ...headings)),
      el('tbody', { role: 'rowgroup' }, ...rows)))
  if (offsets.length > maxPartitions) out.push(el('p', {}, `and ${count(offsets.length - maxPartitions, 'more partition')}`))
  return out
}
