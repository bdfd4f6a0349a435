// The markers of a group's chart: crashes, rebalances, releases, and operators' changes.
import { markerKinds } from '/dashboard/chart.js'
import { isCrash } from '/dashboard/events.js'
import { exactTime, number } from '/dashboard/format.js'

const maxNames = 5
const scanDelay = 15e3 // ms within which a lost member is usually noticed

const shortList = names =>
  names.slice(0, maxNames).join(', ') + (names.length > maxNames ? ` and ${number(names.length - maxNames)} more` : '')
const targetName = t => !t.topic ? 'all topics' : t.partition < 0 ? 'topic ' + t.topic : `${t.topic}-${t.partition}`
const moveText = m => `${targetName(m)}${m.from < 0 ? '' : ' from ' + number(m.from)} to ${number(m.to)}`

const authorText = e =>
  (e.automatic ? ', automatically' : e.user ? ' by ' + e.user : '') + (e.reason ? ': ' + e.reason : '')

export function eventText(e) {
  const targetText = t =>
    targetName(t) + (e.action === 'reset' && t.partition >= 0 ? ' to ' + number(t.offset ?? 0) : '')
  const what = shortList(e.targets?.map(targetText) ?? e.moves?.map(moveText) ?? [])
  const until = e.until ? ' until ' + exactTime(e.until) : ''
  return (e.command ?? e.action) + (what ? ' of ' + what : ' (no offset written)') + until + authorText(e)
}

export const releaseName = r =>
  (r.source === 'revision' ? 'revision ' + r.name : `client id "${r.name}"`) + (r.includes_others ? ' and others' : '')

// pauseNotes says who has made the pauses that are in force, and why.
export function pauseNotes({ control, events }) {
  const names = (e, rule) => e.targets?.some(t => t.topic === (rule.topic ?? '') && t.partition === rule.partition)
  const causes = (control?.pauses ?? []).filter(rule => !rule.resumed)
    .map(rule => events?.findLast(e => e.action === 'pause' && names(e, rule)))
  return [...new Set(causes)].filter(e => e?.user || e?.reason)
    .map(e => `Paused ${shortList(e.targets.map(targetName))}${authorText(e)}`)
}

function marker(time, kind, text) {
  const at = +new Date(time)
  return { at, kind, text: `${markerKinds[kind].symbol} ${exactTime(at)}: ${text}` }
}

// restartMarkers marks the lost members that no rebalance explains: a consumer can restart in place without one.
const restartMarkers = ({ activity, rebalances }) => (activity?.losses_ms ?? [])
  .filter(at => !rebalances?.some(r => at >= Date.parse(r.began) && at < Date.parse(r.ended) + scanDelay))
  .map(at => marker(at, 'crash', 'a consumer crashed or was restarted without making progress'))

const releaseMarkers = r => [
  [!r.joined_earlier && r.joined, 'first joined (its exact undo is listed below): '], [r.left, 'last left: '],
].filter(([at]) => at).map(([at, text]) => marker(at, 'release', text + releaseName(r)))

// markersOf returns the markers for a group's report. An operator's commands come last, so they are drawn on top.
export const markersOf = report => [
  ...(report.rebalances ?? [])
    .map(r => marker(r.ended, isCrash(r) ? 'crash' : 'rebalance', r.because || 'cause unknown')),
  ...restartMarkers(report),
  ...(report.releases ?? []).flatMap(releaseMarkers),
  ...(report.events ?? []).filter(e => e.action in markerKinds).map(e => marker(e.at, e.action, eventText(e))),
]

// legend explains the symbols of the given markers.
export const legend = markers =>
  [...new Set(markers.map(m => m.kind))].map(kind => ` · ${markerKinds[kind].symbol}\u00a0${kind}`).join('')
