// Formats numbers, times and statuses for display.
import { el, setText } from '/dashboard/dom.js'

// The first use of Intl takes longer than rendering the whole first view, so these formatters are created lazily.
let dateFormat, compactFormat
export const date = at =>
  (dateFormat ??= new Intl.DateTimeFormat([], { dateStyle: 'medium', timeStyle: 'long' })).format(at) // with the zone
export const compact = n =>
  (compactFormat ??= new Intl.NumberFormat('en', { notation: 'compact', maximumFractionDigits: 1 })).format(n)

export const number = n => n == null || n < 0 ? '–' : String(n).replace(/\B(?=(\d{3})+$)/g, ',')
export const count = (n, noun) => number(n) + ' ' + noun + (n === 1 ? '' : 's')

export function duration(seconds) {
  if (seconds == null) return '–'
  if (seconds < 10 && seconds % 1) return seconds.toFixed(1) + ' s'
  if (seconds < 100) return Math.round(seconds) + ' s'
  if (seconds < 6000) return Math.round(seconds / 60) + ' min'
  if (seconds < 172800) return Math.round(seconds / 3600) + ' h'
  return Math.round(seconds / 86400) + ' d'
}

// barWidth returns a bar's width relative to max. Bars under 2% are hidden.
export const barWidth = (n, max) => n >= max / 50 && n > 0 ? 100 * n / max + '%' : '0%'

const secondsSince = at => Math.max(0, Math.round((Date.now() - at) / 1000))
export const ago = at => duration(secondsSince(at)) + ' ago'
const elapsed = (at, ongoing) => ongoing ? 'for ' + duration(secondsSince(at)) : ago(at)

// time renders "5 min ago" or, if ongoing, "for 5 min". It updates itself and shows the date on hover.
export const time = (at, ongoing) =>
  at ? el('time', { dateTime: at, className: ongoing ? 'ongoing' : '' }, elapsed(new Date(at), ongoing)) : '–'
document.addEventListener('pointerover', ({ target }) => {
  if (target.dateTime) target.title = date(new Date(target.dateTime))
})
setInterval(() => {
  for (const t of document.querySelectorAll('time')) setText(t, elapsed(new Date(t.dateTime), t.className === 'ongoing'))
}, 5000)

// Group statuses, worst first. Only the unhealthy ones have wording for the headline.
export const statuses = [
  { name: 'refused', singular: 'is rejecting clients', plural: 'are rejecting clients',
    help: "A client's requests to join, commit or fetch offsets keep being rejected." },
  { name: 'stalled', singular: 'is stalled', plural: 'are stalled',
    help: 'A member is assigned and there are unread records, but the committed offset is not advancing.' },
  { name: 'unread', singular: 'has lag but no consumer', plural: 'have lag but no consumer',
    help: 'There are unread records, and no member is consuming them.' },
  { name: 'uncommitted', singular: 'has never committed', plural: 'have never committed',
    help: 'A member is assigned but has never committed an offset.' },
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
// statusOf returns the status to display for a group.
export const statusOf = group =>
  group.refused ? 'refused' : group.unmirrored ? worst([group.status, 'unmirrored']) : group.status

export function badge(name) {
  const status = statuses[rank(name)], label = status.name || 'unknown'
  return el('span', { className: 'status ' + label, title: status.help }, label)
}
