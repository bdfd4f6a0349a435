// The list of a group's releases, and of who paused, rewound or deleted it.
import { el } from '/dashboard/dom.js'
import { command } from '/dashboard/command.js'
import { foldOlder } from '/dashboard/events.js'
import { capitalize, exactTime } from '/dashboard/format.js'
import { eventText, releaseName } from '/dashboard/markers.js'

const item = (className, when, ...children) =>
  el('li', { className }, el('div', { className: 'muted' }, when), el('div', {}, ...children))

const releaseItem = r => item('release', (r.joined_earlier ? 'before ' : '') + exactTime(r.joined),
  'Release with ', el('bdi', {}, releaseName(r)),
  ' first joined, and ' + (r.left ? 'last left at ' + exactTime(r.left) : 'is still running'),
  el('div', { className: 'muted' },
    r.undo ? 'To replay what it processed (a preview until you add --execute after --live):' : `No undo: ${r.no_undo}.`),
  r.undo && command(r.undo))

// changeItems renders a report's events and releases, newest first.
export const changeItems = ({ events, releases }) => foldOlder([
  ...events.map(e => [e.at, item(e.action, exactTime(e.at), capitalize(eventText(e)))]),
  ...releases.map(r => [r.joined, releaseItem(r)]),
].sort(([a], [b]) => Date.parse(b) - Date.parse(a)).map(([, li]) => li))
