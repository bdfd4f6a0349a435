// The group detail view, which polls the sidecar for the open group.
import { $, setChildren } from '/dashboard/dom.js'
import { groupSections, groupSummary } from '/dashboard/group.js'
import { openHistory, updateHistory } from '/dashboard/history.js'

const pollInterval = 3000 // ms

let openId = null, pollTimer, renderedBody

// openGroup opens a group, or closes the view if id is null.
export function openGroup(id) {
  if (id === openId) return
  openId = id
  renderedBody = ''
  openHistory(id)
  if (id == null) return
  $('group-summary').replaceChildren('…')
  $('group-sections').replaceChildren()
  refresh()
}

// refresh fetches and renders the open group, and schedules the next poll.
export async function refresh() {
  clearTimeout(pollTimer)
  const id = openId
  if (id == null || document.hidden) return
  try {
    const response = await fetch('/groups/?format=json&group=' + encodeURIComponent(id)), body = await response.text()
    if (id !== openId) return
    if (body !== renderedBody) {
      const report = response.ok && JSON.parse(body)
      setChildren($('group-summary'), report ? groupSummary(report) : [body])
      setChildren($('group-sections'), report ? groupSections(report) : [])
      // A deleted group still has a lag history.
      if (report || response.status === 404) updateHistory(report || { now: new Date().toISOString(), home: 'here' })
    }
    renderedBody = body
  } catch { } // the event stream reports connection errors
  clearTimeout(pollTimer)
  pollTimer = setTimeout(refresh, pollInterval)
}
