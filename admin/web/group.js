// The lower part of a group's page: partitions, members, recent events and the full explanation.
import { el, muted } from './dom.js'
import { step } from './command.js'
import { rebalanceItems, rejectionItems } from './events.js'
import { barWidth, count, duration, number, sum, time } from './format.js'
import { recordsButton, recordsPanel } from './records.js'
import { badge, rank, totalLag, worst } from './status.js'

const maxPartitions = 1000 // per topic
const minBarScale = 100 // records, so that a lag of 1 does not fill its bar

const section = (title, ...children) => [el('h3', {}, title), ...children]
// fold renders a collapsed list. An empty one is hidden but keeps its place, so that the others stay expanded.
const fold = (title, className, items = []) => el('details', { className: 'card', hidden: !items.length },
  el('summary', {}, title), el('ul', { className }, ...items))
const listItems = lines => lines?.map(line => el('li', {}, line))
// swatch renders the colour of the member with index i, or an empty box for no member.
const swatch = i => el('i', { className: i == null ? 'unassigned' : 'colour' + i % 12 })

// isStuck reports whether a partition is stalled, or its next record may be the reason why it is not advancing.
const isStuck = (g, o) => o.status === 'stalled' || g.stuck?.some(s =>
  s.topic === o.topic && s.partition === o.partition && s.offset === o.offset &&
  (s.lost_owners > 0 || ['overdue', 'last_record'].includes(s.cause) || o.status === 'uncommitted'))

// groupSections renders a report. It calls render when a partition is expanded or collapsed.
export function groupSections(g, render) {
  const owners = new Map(), topics = new Map(), out = [] // owners maps topic/partition to a member's index
  g.members?.forEach((m, i) => m.partitions?.forEach(t => t.partitions?.forEach(p => owners.set(t.topic + '/' + p, i))))
  for (const o of g.offsets ?? []) {
    if (!topics.has(o.topic)) topics.set(o.topic, [])
    topics.get(o.topic).push(o)
  }
  const maxLag = Math.max(...(g.offsets ?? []).map(o => o.lag ?? 0), minBarScale) // one scale for all topics
  const worstRank = offsets => rank(worst(offsets.map(o => o.status)))
  for (const [name, offsets] of [...topics].sort(([, a], [, b]) => worstRank(a) - worstRank(b))) {
    out.push(...topicSection(g, name, offsets, owners, maxLag, render))
  }
  if (g.refusals?.length) {
    out.push(...section('Rejected requests', el('ul', { className: 'rejections' }, ...rejectionItems(g.refusals))))
  }
  if (g.home !== 'upstream') {
    out.push(...section('Recent rebalances', el('ol', { className: 'timeline card' }, ...rebalanceItems(g.rebalances))))
  }
  const explanation = [...[g.summary, g.status_why].filter(Boolean).map(text => ({ text })), ...g.other_steps ?? []]
  return [
    el('div', {}, ...out),
    fold('Members', 'list members', g.notes?.map((note, i) => el('li', {}, swatch(i), el('span', {}, note)))),
    fold('Offsets in open transactions', 'list', listItems(g.open_transactions)),
    fold('Committing clients', 'list', listItems(g.committers)),
    fold('Full explanation', 'list', explanation.map(s => el('li', {}, ...step(s)))),
  ]
}

function topicSection(g, name, offsets, owners, maxLag, render) {
  const expandable = new Set(offsets.filter(o => o.lag > 0 && (o.status === 'paused' || isStuck(g, o))))
  const statusCell = o => el('span', {}, badge(o.status), ' ',
    rank(o.status) < rank('moving') && o.status_since ? el('small', {}, time(o.status_since, true)) : '')
  const memberCell = o => {
    const i = owners.get(o.topic + '/' + o.partition), m = g.members?.[i]
    return el('span', { title: m?.member ?? '' },
      swatch(i), m ? m.instance || m.pod || m.client_id || m.member : 'none')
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
    ...expandable.size ? [['Records', 'peek', o => expandable.has(o) ? recordsButton(g.group, o, render) : '']] : [],
  ]
  const row = o => {
    const cells = columns.map(([, className, content]) => el('td', { className, role: 'cell' }, content(o)))
    const tr = el('tr', { role: 'row' }, ...cells)
    tr.querySelector('.lag').style.setProperty('--bar-width', barWidth(o.lag, maxLag))
    const panel = expandable.has(o) && recordsPanel(g, o)
    if (!panel) return [tr]
    return [tr, el('tr', { className: 'records', role: 'row' }, el('td', { colSpan: columns.length }, panel))]
  }
  // Unhealthy partitions come first; the rest keep their order.
  const order = o => Math.min(rank(o.status), rank(expandable.has(o) ? 'uncommitted' : 'behind'))
  const rows = offsets.toSorted((a, b) => order(a) - order(b)).slice(0, maxPartitions).flatMap(row)
  const headings = columns.map(([text, className]) => el('th', { scope: 'col', role: 'columnheader', className }, text))
  const lag = sum(offsets.map(o => o.lag)), omitted = offsets.filter(o => o.offset < 0 && o.end > (o.start ?? 0)).length
  const out = section(
    el('span', {}, name, ' ', lag == null ? '' : muted('span', 'lag\u00a0', totalLag(lag, omitted))),
    el('table', { className: 'partitions', role: 'table', ariaLabel: 'Partitions of ' + name },
      el('thead', { role: 'rowgroup' }, el('tr', { role: 'row' }, ...headings)),
      el('tbody', { role: 'rowgroup' }, ...rows)))
  const more = offsets.length - maxPartitions
  if (more > 0) out.push(el('p', {}, `and ${count(more, 'more partition')}`))
  return out
}
