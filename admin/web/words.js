// Formats numbers, times and statuses for display.
import { make } from '/dashboard/dom.js'

// The first use of Intl takes longer than rendering the whole first view, so these formatters are created lazily.
let dates, few
export const date = at => (dates ??= new Intl.DateTimeFormat([], { dateStyle: 'medium', timeStyle: 'long' })).format(at) // with the zone
export const short = n => (few ??= new Intl.NumberFormat('en', { notation: 'compact', maximumFractionDigits: 1 })).format(n)

export const number = n => n == null || n < 0 ? '–' : String(n).replace(/\B(?=(\d{3})+$)/g, ',')
export const count = (n, what) => number(n) + ' ' + what + (n === 1 ? '' : 's')
export const span = s => s == null ? '–' : s < 10 && s % 1 ? s.toFixed(1) + ' s' : s < 100 ? Math.round(s) + ' s' : s < 6000 ? Math.round(s / 60) + ' min'
  : s < 172800 ? Math.round(s / 3600) + ' h' : Math.round(s / 86400) + ' d'
// part returns a bar's width relative to highest. Bars under 2% are hidden.
export const part = (n, highest) => n >= highest / 50 && n > 0 ? 100 * n / highest + '%' : '0%'
const since = at => Math.max(0, Math.round((Date.now() - at) / 1000))
export const ago = at => span(since(at)) + ' ago'

// time renders how long ago at was, or with lasting, how long it has lasted. It updates itself and shows the date on
// hover.
export const time = (at, lasting) => at ? make('time', { dateTime: at, className: lasting ? 'lasting' : '' }, passed(new Date(at), lasting)) : '–'
document.addEventListener('pointerover', e => { if (e.target.dateTime) e.target.title = date(new Date(e.target.dateTime)) })
const passed = (at, lasting) => lasting ? 'for ' + span(since(at)) : ago(at)
setInterval(() => document.querySelectorAll('time').forEach(t => {
  const text = passed(new Date(t.dateTime), t.className === 'lasting')
  if (t.textContent !== text) t.textContent = text
}), 5000)

// Group statuses, worst first, with singular and plural wording and an explanation.
export const statuses = [
  { name: 'refused', one: 'has refused clients', all: 'have refused clients', means: 'A client wants to join, commit or read offsets, and is refused each time.' },
  { name: 'stalled', one: 'is stalled', all: 'are stalled', means: 'It has a member, and there are records to read, but it stays where it is.' },
  { name: 'unread', one: 'has no reader', all: 'have no readers', means: 'There are records to read, and no member reads them.' },
  { name: 'uncommitted', one: 'has never committed', all: 'have never committed', means: 'It has a member that has never committed an offset.' },
  { name: 'behind', one: 'falls behind', all: 'fall behind', means: 'It reads, but records are written faster.' },
  { name: 'moving', means: 'It reads, and keeps up or comes nearer.' },
  { name: 'idle', means: 'There is nothing to read.' },
  { name: '', means: 'How it gets on is not known, or not yet.' },
]
const ranks = new Map(statuses.map((s, i) => [s.name, i]))
export const rank = status => ranks.get(status ?? '') ?? statuses.length - 1
// how returns the status to display for a group.
export const how = g => g.refused ? 'refused' : g.status
export const worst = all => statuses[all.reduce((r, s) => Math.min(r, rank(s)), statuses.length - 1)].name
export const badge = status => {
  const s = statuses[rank(status)]
  return make('span', { className: 'status ' + (s.name || 'unknown'), title: s.means }, s.name || 'not known')
}
