// Formats numbers and times for display.
import { el, setText } from './dom.js'

// The first use of Intl takes longer than rendering the whole first view, so this formatter is created lazily.
let compactFormat
export const compact = n =>
  (compactFormat ??= new Intl.NumberFormat('en', { notation: 'compact', maximumFractionDigits: 1 })).format(n)

// All times are in the sidecar's zone, like those in its explanations and commands. zone is its offset in ms.
export let zone = 0
export const setZone = seconds => { zone = seconds * 1000 }

// clock formats the hours and minutes of a time in UTC.
export const clock = at => new Date(at).toISOString().slice(11, 16)
export const zoneOffset = () => zone ? (zone < 0 ? '-' : '+') + clock(Math.abs(zone)) : ''

// exactTime formats a time as the commands accept it, with milliseconds and the zone offset.
export const exactTime = (at, separator = ' ') =>
  new Date(+new Date(at) + zone).toISOString().slice(0, -1).replace('T', separator) + (zoneOffset() || 'Z')

export const number = n => n == null || n < 0 ? '–' : String(n).replace(/\B(?=(\d{3})+$)/g, ',')
export const count = (n, noun) => number(n) + ' ' + noun + (n === 1 ? '' : 's')
export const rate = n => n == null ? '–' : (n < 10 ? +n.toPrecision(2) : n < 1000 ? Math.round(n) : compact(n)) + '/s'
export const capitalize = text => text.replace(/^[a-z]+[ ,]/, word => word[0].toUpperCase() + word.slice(1))
// sum adds the known values. It returns null if there are none.
export const sum = values => values.reduce((n, value) => value == null ? n : n + value, null)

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
  if (target.dateTime) target.title = exactTime(target.dateTime)
})
setInterval(() => {
  for (const t of document.querySelectorAll('time')) {
    setText(t, elapsed(new Date(t.dateTime), t.matches('.ongoing')))
  }
}, 5000)
