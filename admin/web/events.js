// Recent events: rebalances and rejected requests. Repeated ones collapse into one item.
import { el } from './dom.js'
import { groupLink } from './groups.js'
import { capitalize, count, duration, sum, time } from './format.js'

const maxItems = 5 // further ones are folded away

const outcomes = {
  assigned: r => ', ' + count(r.members, 'member'),
  emptied: () => ', no members left',
  interrupted: () => ', interrupted by the next rebalance',
}

// isCrash reports whether a rebalance was caused by a member that disappeared without leaving.
export const isCrash = r => r.causes?.some(c => c.why === 'came_back' || c.why === 'session_expired')

// foldOlder folds away all but the first items of a list.
export function foldOlder(items) {
  const older = items.splice(maxItems)
  if (!older.length) return items
  const fold = el('details', {}, el('summary', {}, `${older.length} more`), el('ol', {}, ...older))
  return [...items, el('li', { className: 'older' }, fold)]
}

// collapse renders one item for all events with the same key. Both the items and their events are newest first.
const collapse = (events, keyOf, render) =>
  foldOlder([...Map.groupBy(events.toReversed(), keyOf).values()].map(render))

const heading = (event, withGroup, times, noun, last) => el('div', {},
  withGroup ? el('b', {}, groupLink(event.group), ' ') : '',
  el('small', {}, times > 1 ? `${count(times, noun)}, last ` : '', time(last)))

function rebalanceItem(repeats, withGroup) {
  const [r] = repeats, generation = `${r.group_type === 'consumer' ? 'epoch' : 'generation'} ${r.generation}`
  const seconds = Math.round((new Date(r.ended) - new Date(r.began)) / 100) / 10
  return el('li', { className: isCrash(r) ? 'crash' : r.outcome },
    heading(r, withGroup, repeats.length, 'rebalance', r.ended),
    el('div', {}, r.because || 'cause unknown'),
    withGroup ? '' : el('small', {}, `${generation}${outcomes[r.outcome]?.(r) ?? ''}, took ${duration(seconds)}`))
}

// rebalanceItems renders an item per kind of cause or, if withGroup, per group and with a link to it.
export const rebalanceItems = (all, withGroup) => all?.length
  ? collapse(all, r => withGroup ? r.group : r.causes?.[0]?.why, repeats => rebalanceItem(repeats, withGroup))
  : [el('li', { className: 'emptied muted' }, 'None since the current coordinator became active.')]

function rejectionItem(repeats, withGroup) {
  const [r] = repeats
  return el('li', {},
    heading(r, withGroup, sum(repeats.map(other => other.count)), 'request', r.at),
    el('div', {},
      el('b', {}, r.client_id || 'A client'), r.pod ? ` in pod ${r.pod}` : r.host ? ` at ${r.host}` : '',
      ` tried ${r.asked}: ${r.why} (${r.error})`),
    r.way_out ? el('div', { className: 'hint' }, capitalize(r.way_out)) : '')
}

// rejectionItems renders an item per group, request and error. withGroup adds a link to each item's group.
export const rejectionItems = (all, withGroup) =>
  collapse(all, r => [r.group, r.asked, r.error].join(), repeats => rejectionItem(repeats, withGroup))
