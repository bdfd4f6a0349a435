// The statuses of groups and partitions, and their causes.
import { el } from './dom.js'
import { capitalize, count, duration, number } from './format.js'
import statuses from './statuses.js' // generated from the table in package health

// statuses are listed worst first. Only the unhealthy ones have wording for the headline.
export { statuses }
const ranks = new Map(statuses.map((status, i) => [status.name, i]))
// rank returns the index of a status in statuses. Lower is worse.
export const rank = name => ranks.get(name ?? '') ?? statuses.length - 1
export const worst = names => statuses[names.reduce((r, name) => Math.min(r, rank(name)), statuses.length - 1)].name
export const meaningOf = status => capitalize(status.meaning) + '.'

// hasBacklog reports whether a group is far behind, even if it has no status yet.
export const hasBacklog = g => g.activity?.backlog || (!g.status && g.behind_seconds >= 30)

export const label = name => name || 'not known yet'

export function badge(name) {
  const status = statuses[rank(name)]
  return el('span', { className: 'status ' + (status.name || 'unknown'), title: meaningOf(status) },
    label(status.name))
}

// totalLag renders a total, and marks one that leaves out some partitions without a commit.
export const totalLag = (lag, omitted) => lag == null || !omitted ? number(lag)
  : el('span', { title: `Leaves out ${count(omitted, 'partition')} without a commit` }, number(lag) + '+')

const where = b => b.partitions > 1 ? count(b.partitions, 'partition') : `${b.topic}-${b.partition}`

// pauseOf names a pause that a worse status hides.
export const pauseOf = ({ status, activity }) =>
  status !== 'paused' && activity?.paused ? `${count(activity.paused, 'partition')} paused` : ''

// causeOf explains the status of a listed group in a few words.
export function causeOf(g) {
  const blocked = g.activity?.blocked
  switch (g.status) {
    case 'crashing': return `Crash loop on ${where(blocked)}`
    case 'refused': return `A client failed ${g.refused.asked}: ${g.refused.why}`
    case 'stalled': return blocked ? `No progress on ${where(blocked)}` : 'No progress'
    case 'unread': return g.members ? 'Partitions have no consumer' : 'No consumer running'
    case 'uncommitted': return 'No progress was committed'
    case 'behind': return 'Slower than producers'
    case 'unmirrored': return `Not mirrored: ${g.unmirrored}`
    case 'paused': return 'Paused by an operator'
  }
  if (/Rebalance|Reconciling|Assigning/.test(g.state)) return 'Rebalancing'
  if (blocked) return `No progress on ${where(blocked)}`
  if (g.activity?.catch_up_seconds) return `Catching up, in about ${duration(g.activity.catch_up_seconds)}`
  return hasBacklog(g) ? 'Has a backlog' : ''
}
