// Words for pauses, and for the targets and authors of other changes.
import { exactTime, number } from './format.js'

const maxNames = 5

export const shortList = names =>
  names.slice(0, maxNames).join(', ') + (names.length > maxNames ? ` and ${number(names.length - maxNames)} more` : '')
export const targetName = t => !t.topic ? 'all topics' : t.partition < 0 ? 'topic ' + t.topic : `${t.topic}-${t.partition}`
export const authorText = e =>
  (e.automatic ? ', automatically' : e.user ? ' by ' + e.user : '') + (e.reason ? ': ' + e.reason : '')
export const untilText = e => e.until ? ' until ' + exactTime(e.until) : ''
export const exceptText = e => e.except ? ' except ' + shortList(e.except.map(targetName)) : ''
export const scopeText = pause => shortList(pause.targets.map(targetName)) + exceptText(pause)

export const limitText = l => (l.rate ? `Limited to ${number(l.rate)}/s` : 'Rate limit ended') + untilText(l) + authorText(l)

// pauseNotes says who has paused or limited a group, and why.
export const pauseNotes = (pauses, limit) =>
  (pauses ?? []).map(p => `Paused ${scopeText(p)}${untilText(p)}${authorText(p)}`).concat(limit ? limitText(limit) : [])
