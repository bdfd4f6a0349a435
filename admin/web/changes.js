// The list of a group's releases, and of who paused, rewound or deleted it.
import { el, muted } from './dom.js'
import { command } from './command.js'
import { foldOlder } from './events.js'
import { capitalize, count, exactTime } from './format.js'
import { eventText, releaseName } from './markers.js'

const note = text => muted('div', text)
const item = (className, when, ...children) => el('li', { className }, note(when), el('div', {}, ...children))

const releaseItem = r => item('release', (r.joined_earlier ? 'before ' : '') + exactTime(r.joined),
  'Release with ', el('bdi', {}, releaseName(r)),
  ' first joined, and ' + (r.left ? 'last left at ' + exactTime(r.left) : 'is still running'),
  el('div', {}, count(r.records, 'record'), r.partitions && ' in ' + r.partitions, r.incomplete && ', or more: ' + r.incomplete),
  note(r.undo ? 'To replay them (a preview until you add --execute after undo):' : `No undo: ${r.no_undo}.`),
  r.undo && command(r.undo),
  r.range && note('To list them for a backfill:'),
  r.range && command(r.range))

// changeItems renders a report's events and releases, newest first.
export const changeItems = ({ events, releases }) => foldOlder([
  ...events.map(e => [e.at, item(e.action, exactTime(e.at), capitalize(eventText(e)))]),
  ...releases.map(r => [r.joined, releaseItem(r)]),
].sort(([a], [b]) => Date.parse(b) - Date.parse(a)).map(([, li]) => li))
