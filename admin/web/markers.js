// The markers of a group's chart: rebalances, seeks, pauses and resumes.
import { markerKinds } from '/dashboard/chart.js'
import { date, number } from '/dashboard/format.js'

const maxNames = 5

const shortList = names =>
  names.slice(0, maxNames).join(', ') + (names.length > maxNames ? ` and ${number(names.length - maxNames)} more` : '')
const targetName = t => !t.topic ? 'all topics' : t.partition < 0 ? 'topic ' + t.topic : `${t.topic}-${t.partition}`
const moveText = m => `${targetName(m)}${m.from < 0 ? '' : ' from ' + number(m.from)} to ${number(m.to)}`

function eventText(e) {
  const what = shortList(e.targets?.map(targetName) ?? e.moves?.map(moveText) ?? [])
  return e.action + (what ? ' of ' + what : ' (no offset written)') + (e.until ? ' until ' + date(Date.parse(e.until)) : '')
}

function marker(time, kind, text) {
  const at = Date.parse(time)
  return { at, kind, text: `${markerKinds[kind].symbol} ${date(at)}: ${text}` }
}

// markersOf returns the markers for a group's report. An operator's commands come last, so they are drawn on top.
export const markersOf = report => [
  ...(report.rebalances ?? []).map(r => marker(r.ended, 'rebalance', r.because || 'cause unknown')),
  ...(report.events ?? []).filter(e => e.action in markerKinds).map(e => marker(e.at, e.action, eventText(e))),
]

// legend explains the symbols of the given markers.
export const legend = markers =>
  [...new Set(markers.map(m => m.kind))].map(kind => ` · ${markerKinds[kind].symbol} ${kind}`).join('')
