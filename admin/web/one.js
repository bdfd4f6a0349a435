// The group detail view, which polls the sidecar for the open group.
import { $, fill, set } from '/dashboard/dom.js'
import { about, parts } from '/dashboard/group.js'
import { openTrail, showTrail } from '/dashboard/trail.js'

const every = 3000 // ms

let open = null, asked, shown

// openGroup opens a group, or closes the view if id is null.
export function openGroup(id) {
  if (id === open) return
  open = id
  shown = ''
  openTrail(open)
  if (open == null) return
  $('about').replaceChildren('…')
  $('parts').replaceChildren()
  ask()
}

export async function ask() {
  clearTimeout(asked)
  const id = open
  if (id == null || document.hidden) return
  try {
    const answer = await fetch('/groups/?format=json&group=' + encodeURIComponent(id)), text = await answer.text()
    if (id !== open) return
    if (text !== shown) {
      const report = answer.ok && JSON.parse(text)
      fill($('about'), report ? about(report) : [text])
      fill($('parts'), report ? parts(report) : [])
      if (report || answer.status === 404) showTrail(report || { now: new Date().toISOString(), home: 'here' }) // a deleted group still has a lag history
    }
    shown = text
  } catch { } // the event stream reports connection errors
  clearTimeout(asked)
  asked = setTimeout(ask, every)
}
