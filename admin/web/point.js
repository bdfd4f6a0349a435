// Shows a group's offsets at a point in time, and the command that resets the group to them.
import { $, el, muted, setChildren } from './dom.js'
import { command } from './command.js'
import { ago, count, exactTime, number } from './format.js'

const maxPartitions = 200

const note = text => muted('p', text)

// showPoint renders a point of the lag history: its time, lag and offsets, and the reset command, whose time goes
// between the two parts of undo. members is the current member count, followsLive is true if they can follow a live
// seek, markers are those near that time, and unpin is set if the point is pinned.
export function showPoint(point, { undo, members, followsLive, markers, unpin }) {
  if (!point) {
    return setChildren($('point'),
      [note('Select a point to see its offsets and the command that restores them.')])
  }
  const known = point.partitions.filter(p => p.offset != null)
  const out = [
    el('p', {}, el('b', {}, exactTime(point.at)), `, ${ago(point.at)}: `,
      el('b', {}, point.lag == null ? 'lag unknown' : `lag ${number(point.lag)}`), ' · ',
      unpin ? el('button', { type: 'button', className: 'muted', onclick: unpin }, 'unpin (Esc)')
        : muted('span', 'click to pin')),
  ]
  if (!unpin) return setChildren($('point'), out) // more would move the page under the pointer
  out.push(...markers.map(m => el('p', { className: { rebalance: 'warn', crash: 'bad' }[m.kind] ?? '' }, m.text)))
  if (undo && known.length) {
    const [prefix, rest] = undo, live = members > 0 && followsLive
    const start = `${prefix} ${exactTime(point.at, 'T')}${live ? ' --live' : ''}`
    const condition = live ? ' while the consumers keep running'
      : members > 0 ? ` (stop the group's ${count(members, 'member')} first)` : ''
    out.push(note('Preview a reset to this point:'), command(`${start} ${rest}`),
      note(`Reset the offsets${condition}:`), command(`${start} --execute ${rest}`))
  } else if (known.length) {
    out.push(note('There is no command for this point, because the sidecars have no history of these offsets.'))
  }
  const offsetItem = p => el('li', {}, muted('span', p.partition + ': '), number(p.offset))
  const topics = [...Map.groupBy(known, p => p.topic)].map(([topic, partitions]) =>
    el('div', {}, el('b', {}, topic), el('ul', {}, ...partitions.slice(0, maxPartitions).map(offsetItem)),
      partitions.length > maxPartitions ? note(`and ${number(partitions.length - maxPartitions)} more`) : ''))
  if (topics.length) {
    out.push(el('details', { open: known.length <= 60 },
      el('summary', {}, `Offsets at this point (${count(known.length, 'partition')})`), ...topics))
  }
  const missing = point.partitions.length - known.length
  if (!known.length) {
    out.push(note('No offsets are known for this point: the group had not committed yet, or its history has expired.'))
  } else if (missing) {
    out.push(note(`No offset is known for ${count(missing, 'other partition')}, which the command leaves unchanged.`))
  }
  setChildren($('point'), out)
}
