// Shows a group's offsets at a point in time, and the command that resets the group to them.
import { $, fill, make } from '/dashboard/dom.js'
import { ago, count, date, number } from '/dashboard/words.js'

const mostPartitions = 200

// written formats a time for the CLI, in local time with the zone offset.
function written(at) {
  const zone = -new Date(at).getTimezoneOffset(), two = n => String(Math.trunc(Math.abs(n))).padStart(2, '0')
  return new Date(at + zone * 60e3).toISOString().slice(0, 19) + (zone < 0 ? '-' : '+') + two(zone / 60) + ':' + two(zone % 60)
}

const command = (text, what) => make('div', { className: 'command' }, make('p', {}, what), make('code', {}, ...text.split(' ').flatMap((word, i) => [i ? ' ' : '', make('span', {}, word)])),
  make('button', { type: 'button', onclick: copy }, 'Copy'))

async function copy(e) {
  const button = e.target, text = button.previousSibling
  try {
    await navigator.clipboard.writeText(text.textContent)
    button.textContent = 'Copied'
    setTimeout(() => { button.textContent = 'Copy' }, 2000)
  } catch { // no clipboard access: select the text for manual copying
    getSelection().selectAllChildren(text)
  }
}

// showMoment renders a point of the lag history: its time, lag and offsets, and the reset command. members is the
// current member count, rebalances are those near that time, and release unpins the point if it is pinned.
export function showMoment(point, { members, rebalances, release }) {
  if (!point) return fill($('moment'), [make('p', { className: 'soft' }, 'Point at a moment, or go there with the arrow keys, to see where the group was and how to put it back there.')])
  const known = point.partitions.filter(p => p.offset != null), topics = Map.groupBy(known, p => p.topic)
  const out = [make('p', {}, make('b', {}, date(point.at)), `, ${ago(point.at)}: `, make('b', {}, point.lag == null ? 'how far behind is not known' : `${number(point.lag)} behind`),
    ' · ', release ? make('button', { type: 'button', className: 'soft', onclick: release }, 'let it go (Esc)') : make('span', { className: 'soft' }, 'click to keep it')),
  ...rebalances.map(text => make('p', { className: 'warn' }, '▼ ' + text))]
  if (point.undo && known.length) {
    const [before, group] = point.undo, at = written(point.at)
    out.push(command(`${before} ${at} ${group}`, 'What would change if it were put back there:'),
      command(`${before} ${at} --execute ${group}`, 'Put it back there' + (members > 0 ? ` (stop its consumers first: it has ${count(members, 'member')}):` : ':')))
  }
  const lines = [...topics].map(([topic, all]) => make('div', {}, make('b', {}, topic), make('ul', {}, ...all.slice(0, mostPartitions).map(p =>
    make('li', {}, make('span', { className: 'soft' }, p.partition + ': '), number(p.offset))))))
  const missing = point.partitions.length - known.length
  if (lines.length) out.push(make('details', { open: known.length <= 60 }, make('summary', {}, `Offsets then, in ${count(known.length, 'partition')}`), ...lines))
  if (!known.length) out.push(make('p', { className: 'soft' }, 'Where the group was then is not known: it had not committed yet, or that is too long ago.'))
  else if (missing) out.push(make('p', { className: 'soft' }, `Where it was in ${count(missing, 'other partition')} is not known; the command leaves ${missing === 1 ? 'that as it is' : 'those as they are'}.`))
  fill($('moment'), out)
}
