// Renders one group: status, advice, partitions, members and refused clients.
import { make } from '/dashboard/dom.js'
import { rebalances, refusals } from '/dashboard/lately.js'
import { badge, count, number, part, rank, span, time, worst } from '/dashboard/words.js'

const mostPartitions = 1000 // per topic

const section = (title, ...inside) => [make('h3', {}, title), ...inside]
const list = (title, all) => all?.length ? section(title, make('ul', { className: 'who' }, ...all.map(x => make('li', {}, x)))) : []

// about renders the summary at the top.
export function about(g) {
  const out = []
  if (g.status) out.push(make('p', { className: 'how' }, badge(g.status), ' ', g.status_since ? time(g.status_since, true) : '', g.status_why && ' · ' + g.status_why))
  out.push(make('p', {}, g.summary))
  if (g.advice?.length) out.push(make('div', { className: 'todo' }, make('b', {}, 'What to do'), make('ul', {}, ...g.advice.map(a => make('li', {}, a)))))
  return out
}

// parts renders the group's members, partitions and recent events.
export function parts(g) {
  const owner = new Map(), topics = new Map(), out = []
  g.members?.forEach((m, i) => m.partitions?.forEach(t => t.partitions?.forEach(p => owner.set(t.topic + '/' + p, i))))
  for (const o of g.offsets ?? []) topics.has(o.topic) ? topics.get(o.topic).push(o) : topics.set(o.topic, [o])
  const highest = Math.max(...(g.offsets ?? []).map(o => o.lag ?? 0), 0) // one scale, so that bars are comparable
  for (const [name, offsets] of [...topics].sort(([, a], [, b]) => rank(worst(a.map(o => o.status))) - rank(worst(b.map(o => o.status))))) out.push(...topic(g, name, offsets, owner, highest))
  if (g.refusals?.length) out.push(...section('Refused', make('ul', { className: 'refusals' }, ...refusals(g.refusals))))
  if (g.notes?.length) out.push(...section('Members', make('ul', { className: 'who members' }, ...g.notes.map((n, i) => make('li', {}, make('i', { className: colour(i) }), make('span', {}, n))))))
  out.push(...list('Offsets in open transactions', g.open_transactions), ...list('Who commits', g.committers))
  if (g.home !== 'upstream') out.push(...section('Last rebalances', make('ol', { className: 'line' }, ...rebalances(g.rebalances))))
  return out
}

const colour = i => i == null ? 'free' : 'o' + i % 12

function topic(g, name, offsets, owner, highest) {
  const lag = offsets.reduce((n, o) => o.lag == null ? n : n + o.lag, null), known = offsets.some(o => o.status)
  const head = [['Partition', 'at'], ['Status', 'how', !known], ['Lag', 'n lag'], ['Behind', 'n'], ['Offset', 'n wide'], ['End', 'n wide'], ['Committed', 'n wide'], ['Member', 'whose']]
  const row = o => {
    const i = owner.get(o.topic + '/' + o.partition), m = g.members?.[i]
    const cells = [o.partition, known && make('span', {}, badge(o.status), ' ', rank(o.status) < rank('moving') && o.status_since ? make('small', {}, time(o.status_since, true)) : ''), number(o.lag), span(o.behind_seconds && Math.round(o.behind_seconds)), number(o.offset), number(o.end), time(o.committed),
      make('span', { title: m?.member ?? '' }, make('i', { className: colour(i) }), m ? m.instance || m.client_id || m.member : 'none')]
    const tds = cells.map((x, i) => make('td', { className: head[i][1], role: 'cell' }, x === false ? '' : x))
    tds[2].style.setProperty('--part', part(o.lag, highest))
    return make('tr', { role: 'row' }, ...tds.filter((_, i) => !head[i][2]))
  }
  const bad = o => Math.min(rank(o.status), rank('behind')) // unhealthy partitions first; the rest keep their order
  const out = section(make('span', {}, name, ' ', lag == null ? '' : make('span', { className: 'soft' }, `lag\u00a0${number(lag)}`)), make('table', { className: 'partitions', role: 'table', ariaLabel: 'Partitions of ' + name },
    make('thead', { role: 'rowgroup' }, make('tr', { role: 'row' }, ...head.filter(h => !h[2]).map(([h, c]) => make('th', { scope: 'col', role: 'columnheader', className: c }, h)))),
    make('tbody', { role: 'rowgroup' }, ...offsets.toSorted((a, b) => bad(a) - bad(b)).slice(0, mostPartitions).map(row))))
  if (offsets.length > mostPartitions) out.push(make('p', {}, `and ${count(offsets.length - mostPartitions, 'more partition')}`))
  return out
}
