// The next records of a partition, which are fetched only on request. Their contents only ever become text nodes.
import { el } from '/dashboard/dom.js'
import { command, shellQuote } from '/dashboard/command.js'
import { count, exactTime } from '/dashboard/format.js'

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

// fetchPage returns the records from an offset on, or a message.
async function fetchPage(group, { topic, partition }, offset) {
  try {
    const response = await fetch('/peek/?' + new URLSearchParams({ group, topic, partition, offset }))
    if (!response.ok) return { message: await response.text() }
    const { records, next, end } = await response.json()
    return { records, next, end, message: records?.length ? '' : 'There are no records to read.' }
  } catch {
    return { message: 'No response from this sidecar.' }
  }
}

// loadPage adds the next page to a partition's records. After a failure, the same page can be requested again.
async function loadPage(group, o, state) {
  Object.assign(state, { message: 'Loading…', loading: true })
  state.render()
  const page = await fetchPage(group, o, state.next)
  Object.assign(state, page, { records: [...state.records, ...page.records ?? []], loading: false })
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
const recordItem = r => el('li', {},
  el('b', {}, field('Offset', r.offset)),
  el('pre', {}, r.value),
  el('small', {}, r.key && field('key', r.key), ...(r.headers ?? []).map(h => field('header', `${h.key}=${h.value}`)),
    el('span', {}, count(r.size, 'byte')),
    Date.parse(r.time) > 0 ? el('span', {}, exactTime(Date.parse(r.time), ' ')) : ''))

// recordsPanel renders a partition's records and the command that prints them. It returns null while collapsed.
export function recordsPanel(group, o) {
  if (!overview) return null
  const state = overview.peek_allowed ? expanded.get(keyOf(o)) : { message: 'Read the next records with your login:' }
  if (!state) return null
  const topic = '--topic ' + shellQuote(`${o.topic}:${o.partition}`), name = shellQuote(group)
  const more = { type: 'button', disabled: state.loading, onclick: () => loadPage(group, o, state) }
  return el('div', {},
    state.records?.length ? el('ol', {}, ...state.records.map(recordItem)) : '',
    state.message ? el('p', { className: 'muted' }, state.message) : '',
    state.next < state.end ? el('p', {}, el('button', more, 'More records')) : '',
    command(overview.peek_command + ' ' + (group.startsWith('-') ? `${topic} -- ${name}` : `${name} ${topic}`)))
}
