// The group detail view, which polls the sidecar for the open group.
import { $, get, setChildren } from './dom.js'
import { changeItems } from './changes.js'
import { groupSections } from './group.js'
import { openHistory, updateHistory } from './history.js'
import { collapseRecords, configureRecords } from './records.js'
import { groupStatus, keyNumbers, nextSteps, noReport, verdict } from './verdict.js'

export { unpin } from './history.js'

const pollInterval = 3000 // ms
// The history is costly to read. It is polled slowly, and sooner if a release may have joined or left.
const historyInterval = 60e3, minHistoryInterval = 10e3

let openId = null, pollTimer
let response // to the last request for the report
let history // {events, releases, at, generation}

function render() {
  const report = response?.data
  // The report has the newest events, and the history those of other tools and of a deleted group.
  const events = new Map([...history.events?.toReversed() ?? [], ...report?.events ?? []].map(e => [e.id, e]))
  const changes = { events: [...events.values()], releases: history.releases ?? [] }
  setChildren($('group-status'), report ? groupStatus(report) : [])
  setChildren($('group-summary'), report ? verdict(report) : response ? noReport(response, history) : ['…'])
  setChildren($('steps'), report ? nextSteps(report) : [])
  setChildren($('numbers'), report ? keyNumbers(report) : [])
  setChildren($('changes'), changeItems(changes))
  setChildren($('group-sections'), report ? groupSections(report, render) : [])
  // A deleted group still has a lag history.
  if (report || response?.status === 404) updateHistory({ home: 'here', ...report, ...changes })
}

// setOverview applies the latest 'sidecars' event.
export function setOverview(overview) {
  if (configureRecords(overview) && response) render()
}

// openGroup opens a group, or closes the view if id is null.
export function openGroup(id) {
  if (id === openId) return
  openId = id
  response = null
  history = { at: 0 }
  collapseRecords()
  openHistory(id)
  render()
  refresh()
}

// refresh fetches and renders the open group, and schedules the next poll.
export async function refresh() {
  clearTimeout(pollTimer)
  const group = openId
  if (group == null || document.hidden) return
  const latest = await get('groups', { group })
  if (group !== openId) return
  clearTimeout(pollTimer)
  pollTimer = setTimeout(refresh, pollInterval)
  if (!latest.status) return // the event stream reports connection errors
  response = latest
  render()
  refreshHistory(group, latest.data?.generation)
}

async function refreshHistory(group, generation) {
  if (Date.now() - history.at < (generation === history.generation ? historyInterval : minHistoryInterval)) return
  const current = Object.assign(history, { at: Date.now(), generation })
  const { status, data } = await get('history', { group, events: true })
  if (current !== history) return
  // A response omits empty lists, so it replaces the last one as a whole.
  if (data || status === 404) history = { ...data, at: current.at, generation }
  if (!data) history.generation = NaN // retry soon, as before the group's first commit
  render()
}
