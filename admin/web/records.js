// The next records of a partition, which are fetched only on request. Their contents only ever become text nodes.
import { el, get, muted } from './dom.js'
import { command, topicFlag } from './command.js'
import { count, exactTime } from './format.js'

const expanded = new Map() // by keyOf: {records, next, end, message}, where next is the offset of the next page
let overview // the latest 'sidecars' event

// The offset is part of the key, so that records are no longer shown as the next ones once it has moved.
const keyOf = o => `${o.topic}:${o.partition}:${o.offset}`

// configureRecords sets the overview, and reports whether it has changed.
export function configureRecords(newOverview) {
  const changed = overview !== newOverview
  overview = newOverview
  return changed
}

export const collapseRecords = () => expanded.clear()

// loadPage adds the next page to a partition's records. After a failure, the same page can be requested again.
async function loadPage(group, { topic, partition }, state) {
  Object.assign(state, { message: 'Loading…', loading: true })
  state.render()
  const { data, error } = await get('peek', { group, topic, partition, offset: state.next })
  const added = data?.records ?? [], message = error ?? (added.length ? '' : 'There are no records to read.')
  Object.assign(state, data, { records: [...state.records, ...added], message, loading: false })
  state.render()
}

// recordsButton renders the button that expands a partition, unless that is not allowed. It calls render on changes.
export function recordsButton(group, o, render) {
  if (!overview?.peek_allowed) return ''
  const key = keyOf(o), open = expanded.has(key)
  function onclick() {
    if (expanded.delete(key)) return render()
    const state = { records: [], next: 0, render }
    expanded.set(key, state)
    loadPage(group, o, state)
  }
  return el('button', { type: 'button', ariaExpanded: open, onclick }, open ? 'Hide records' : 'Next records')
}

const field = (name, value) => el('span', {}, name, ' ', el('code', {}, value))
const recordItem = (r, peek) => el('li', {},
  el('b', {}, field('Offset', r.offset)),
  el('pre', {}, r.value),
  el('small', {}, r.key && field('key', r.key), ...(r.headers ?? []).map(h => field('header', `${h.key}=${h.value}`)),
    el('span', {}, count(r.size, 'byte')), r.transaction && field('transaction', r.transaction),
    Date.parse(r.time) > 0 ? el('span', {}, exactTime(r.time)) : ''),
  r.shortened && el('details', {}, el('summary', {}, 'Shortened: show all'),
    r.long_value && el('pre', {}, r.long_value),
    muted('p', 'To print the whole record, with its key and headers:'),
    command(peek(`--offset ${r.offset} --count 1 -o json `))))

// recordsPanel renders a partition's records and the command that prints them. It returns null while collapsed.
export function recordsPanel({ group, quoted }, o) {
  if (!overview) return null
  const state = overview.peek_allowed ? expanded.get(keyOf(o)) : { message: 'Read the next records with your login:' }
  if (!state) return null
  const peek = flags => `${overview.peek_command} ${topicFlag(quoted, o.topic, o.partition)} ${flags}${quoted.group}`
  const more = { type: 'button', disabled: state.loading, onclick: () => loadPage(group, o, state) }
  return el('div', {},
    state.records?.length ? el('ol', {}, ...state.records.map(r => recordItem(r, peek))) : '',
    state.message ? muted('p', state.message) : '',
    state.next < state.end ? el('p', {}, el('button', more, 'More records')) : '',
    command(peek('')))
}
