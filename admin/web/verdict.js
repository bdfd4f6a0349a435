// The top of a group's page: the verdict, the next steps and the key numbers.
import { el } from './dom.js'
import { step } from './command.js'
import { capitalize, duration, number, rate, sum, time } from './format.js'
import { pauseNotes } from './pauses.js'
import { badge, totalLag } from './status.js'

// groupStatus renders a report's status and how long it has lasted.
export function groupStatus(g) {
  return g.status_outdated ? [] : [badge(g.status), ' ', g.status_since && time(g.status_since, true)]
}

export const verdict = g => [el('p', { className: 'verdict' }, g.verdict), el('p', {}, g.evidence),
  ...pauseNotes(g.control?.entries, g.control?.limit).map(note => el('p', { className: 'pause-note' }, note))]

// noReport says why there is no report. A group that does not exist, but has a history, was deleted or has expired.
export function noReport({ status, error }, history) {
  const [title, text] = status !== 404 ? ["This group's status is unavailable.", capitalize(error)]
    : history.group == null ? ['The sidecars do not know this group.', capitalize(error)]
      : ['This group was deleted, or has expired.', 'To restore its offsets, select a point in the chart.']
  return [el('p', { className: 'verdict' }, title), el('p', {}, text)]
}

// nextSteps renders what to do. On a narrow screen only the first step is expanded, to leave space for the chart.
export function nextSteps(g) {
  const [first, ...rest] = (g.steps ?? []).map(s => el('li', {}, ...step(s)))
  if (!first) return []
  const later = el('details', { open: matchMedia('(min-width: 64rem)').matches },
    el('summary', {}, 'After that'), el('ol', { start: 2 }, ...rest))
  return [el('h3', {}, 'What to do'), el('ol', {}, first), rest.length ? later : '']
}

// keyNumbers renders the items of a description list.
export function keyNumbers(g) {
  const offsets = g.offsets ?? [], ages = offsets.map(o => o.behind_seconds).filter(age => age != null)
  return Object.entries({
    Lag: totalLag(sum(offsets.map(o => o.lag)), g.activity?.uncommitted?.partitions),
    Behind: duration(ages.length ? Math.round(Math.max(...ages)) : null),
    Consumed: rate(g.activity?.rates?.consumed),
    Produced: rate(g.activity?.rates?.produced),
    Members: number(g.members?.length ?? 0),
  }).map(([name, value]) => el('div', {}, el('dt', {}, name), el('dd', {}, value)))
}
