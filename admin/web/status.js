// The statuses of groups and partitions, and their causes.
import { el } from '/dashboard/dom.js'
import { count, duration, number } from '/dashboard/format.js'

// Group statuses, worst first. Only the unhealthy ones have wording for the headline.
export const statuses = [
  { name: 'crashing', singular: 'is in a crash loop', plural: 'are in a crash loop',
    help: 'Consumers keep being replaced, and the committed offset is not advancing.' },
  { name: 'refused', singular: 'is rejecting clients', plural: 'are rejecting clients',
    help: "A client's requests to join, commit or fetch offsets keep being rejected." },
  { name: 'stalled', singular: 'is stalled', plural: 'are stalled',
    help: 'A member was making progress, but records are waiting and the committed offset is not advancing.' },
  { name: 'unread', singular: 'has lag but no consumer', plural: 'have lag but no consumer',
    help: 'There are unread records, and no member is consuming them.' },
  { name: 'uncommitted', singular: 'commits no progress', plural: 'commit no progress',
    help: 'A member is assigned but has not committed any progress.' },
  { name: 'behind', singular: 'is falling behind', plural: 'are falling behind',
    help: 'Records arrive faster than they are consumed.' },
  { name: 'unmirrored', singular: 'is not mirrored', plural: 'are not mirrored',
    help: 'Committed offsets do not reach the upstream cluster.' },
  { name: 'paused', singular: 'is paused', plural: 'are paused',
    help: 'An operator has paused the group or some of its partitions.' },
  { name: 'moving', help: 'Consumers are keeping up or catching up.' },
  { name: 'idle', help: 'There is nothing to read.' },
  { name: '', help: 'The status has not been measured yet, or cannot be measured.' },
]
const ranks = new Map(statuses.map((status, i) => [status.name, i]))
// rank returns the index of a status in statuses. Lower is worse.
export const rank = name => ranks.get(name ?? '') ?? statuses.length - 1
export const worst = names => statuses[names.reduce((r, name) => Math.min(r, rank(name)), statuses.length - 1)].name
// statusOf returns the status to display for a group, as GroupSummary.Trouble does for the commands.
export function statusOf(group) {
  if (group.refused) return 'refused'
  if (group.activity?.blocked?.crash_loop) return 'crashing'
  return group.unmirrored ? worst([group.status, 'unmirrored']) : group.status
}

// hasBacklog reports whether a group is far behind, even if it has no status yet.
export const hasBacklog = g => g.activity?.backlog || (!g.status && g.behind_seconds >= 30)

export const label = name => name || 'not known yet'

export function badge(name) {
  const status = statuses[rank(name)]
  return el('span', { className: 'status ' + (status.name || 'unknown'), title: status.help }, label(status.name))
}

// totalLag renders a total, and marks one that leaves out some partitions without a commit.
export const totalLag = (lag, omitted) => lag == null || !omitted ? number(lag)
  : el('span', { title: `Leaves out ${count(omitted, 'partition')} without a commit` }, number(lag) + '+')

const where = b => b.partitions > 1 ? count(b.partitions, 'partition') : `${b.topic}-${b.partition}`

// causeOf explains the status of a listed group in a few words. An older active sidecar reports no activity.
export function causeOf(g) {
  const blocked = g.activity?.blocked
  switch (statusOf(g)) {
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
