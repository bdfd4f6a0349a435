// Recent events: rebalances and refused clients.
import { make } from '/dashboard/dom.js'
import { link } from '/dashboard/groups.js'
import { count, number, span, time } from '/dashboard/words.js'

const outcomes = { assigned: r => ', ' + count(r.members, 'member'), emptied: () => ', no members left', interrupted: () => ', cut short by the next' }
const rebalance = (r, named) => make('li', { className: r.outcome },
  named ? make('b', {}, link(r.group)) : '', named ? ' ' : '', make('span', { className: 'soft' }, time(r.ended)),
  make('div', {}, r.because || 'no cause is known'),
  make('small', {}, `${r.group_type === 'consumer' ? 'epoch' : 'generation'} ${r.generation}${outcomes[r.outcome]?.(r) ?? ''}, took ${span(Math.round((new Date(r.ended) - new Date(r.began)) / 100) / 10)}`))
// rebalances renders list items, newest first.
export const rebalances = (all, named) => all?.length ? all.toReversed().map(r => rebalance(r, named)) : [make('li', { className: 'emptied soft' }, 'None since the active sidecar began.')]

// refusals renders list items, newest first.
export const refusals = (all, named) => all.toReversed().map(r => make('li', {},
  named ? make('b', {}, link(r.group)) : '', named ? ' ' : '', make('span', { className: 'soft' }, time(r.at), r.count > 1 ? `, ${number(r.count)} times` : ''),
  make('div', {}, make('b', {}, r.client_id || 'A client'), r.host ? ` at ${r.host}` : '', ` wanted ${r.asked}: ${r.why} (${r.error})`),
  r.way_out ? make('div', { className: 'way' }, r.way_out) : ''))
