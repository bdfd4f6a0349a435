// Recent events: rebalances and rejected requests.
import { el } from '/dashboard/dom.js'
import { groupLink } from '/dashboard/groups.js'
import { count, duration, number, time } from '/dashboard/format.js'

const outcomes = {
  assigned: r => ', ' + count(r.members, 'member'),
  emptied: () => ', no members left',
  interrupted: () => ', interrupted by the next rebalance',
}

const groupPrefix = (event, withGroup) => withGroup ? [el('b', {}, groupLink(event.group)), ' '] : []

function rebalanceItem(r, withGroup) {
  const generation = `${r.group_type === 'consumer' ? 'epoch' : 'generation'} ${r.generation}`
  const seconds = Math.round((new Date(r.ended) - new Date(r.began)) / 100) / 10
  return el('li', { className: r.outcome },
    ...groupPrefix(r, withGroup), el('span', { className: 'muted' }, time(r.ended)),
    el('div', {}, r.because || 'cause unknown'),
    el('small', {}, `${generation}${outcomes[r.outcome]?.(r) ?? ''}, took ${duration(seconds)}`))
}

// rebalanceItems renders list items, newest first. withGroup adds a link to each item's group.
export const rebalanceItems = (all, withGroup) => all?.length ? all.toReversed().map(r => rebalanceItem(r, withGroup))
  : [el('li', { className: 'emptied muted' }, 'None since the current coordinator became active.')]

// rejectionItems renders list items, newest first. withGroup adds a link to each item's group.
export const rejectionItems = (all, withGroup) => all.toReversed().map(r => el('li', {},
  ...groupPrefix(r, withGroup),
  el('span', { className: 'muted' }, time(r.at), r.count > 1 ? `, ${number(r.count)} times` : ''),
  el('div', {},
    el('b', {}, r.client_id || 'A client'), r.pod ? ` in pod ${r.pod}` : r.host ? ` at ${r.host}` : '',
    ` tried ${r.asked}: ${r.why} (${r.error})`),
  r.way_out ? el('div', { className: 'hint' }, r.way_out) : ''))
