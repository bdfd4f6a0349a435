// The markers of a group's chart: crashes, rebalances, releases, and operators' changes.
import { markerKinds } from './chart.js'
import { isCrash } from './events.js'
import { exactTime, number } from './format.js'
import { authorText, exceptText, limitText, scopeText, shortList, targetName, untilText } from './pauses.js'

const scanDelay = 15e3 // ms within which a lost member is usually noticed

const moveText = m =>
  `${targetName(m)}${m.from < 0 ? '' : ' from ' + number(m.from)} to ${m.to === -1 ? 'no offset' : number(m.to)}`

export function eventText(e) {
  if (e.action === 'throttle') return limitText(e)
  const targetText = t =>
    targetName(t) + (e.action === 'reset' && t.partition >= 0 ? ' to ' + number(t.offset ?? 0) : '')
  const what = shortList(e.targets?.map(targetText) ?? e.moves?.map(moveText) ?? [])
  const ended = (e.ended ?? []).map(p => `; ends the pause of ${scopeText(p)}${authorText(p)}`).join('')
  return (e.command ?? e.action) + (what ? ' of ' + what : ' (no offset written)') +
    exceptText(e) + untilText(e) + authorText(e) + ended
}

export const releaseName = r =>
  (r.source === 'revision' ? 'revision ' + r.name : `client id "${r.name}"`) + (r.includes_others ? ' and others' : '')

function marker(time, kind, text, name = kind) {
  const at = +new Date(time)
  return { at, kind, name, text: `${markerKinds[kind].symbol} ${exactTime(at)}: ${text}` }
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
  ...(report.events ?? []).filter(e => e.action in markerKinds).map(e => marker(e.at, e.action, eventText(e), e.command)),
]

// legend explains the symbols of the given markers.
export const legend = markers =>
  [...new Set(markers.map(m => ` · ${markerKinds[m.kind].symbol}\u00a0${m.name}`))].join('')
