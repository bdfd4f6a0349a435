// DOM helpers. Data from the sidecar is inserted as text, never as HTML. The Content-Security-Policy enforces this too.
export const $ = id => document.getElementById(id)

export const make = (tag, is, ...inside) => {
  const e = Object.assign(document.createElement(tag), is)
  e.append(...inside.filter(x => x != null && x !== ''))
  return e
}

export const draw = (tag, is, ...inside) => {
  const e = document.createElementNS('http://www.w3.org/2000/svg', tag)
  for (const [name, value] of Object.entries(is)) e.setAttribute(name, value)
  e.append(...inside)
  return e
}

export const set = (e, text) => { if (e.textContent !== text) e.textContent = text }

// fill updates e's children to match inside. It keeps unchanged nodes, to preserve focus, selection and screen reader
// position.
export function fill(e, inside) {
  const old = [...e.childNodes], now = [...make('p', {}, ...inside).childNodes]
  now.forEach((n, i) => {
    const o = old[i]
    if (!o) return e.append(n)
    if (o.nodeName !== n.nodeName) return o.replaceWith(n)
    if (o.nodeType !== 1) return o.data === n.data || (o.data = n.data)
    for (const a of new Set([...o.getAttributeNames(), ...n.getAttributeNames()])) {
      if (o.getAttribute(a) === n.getAttribute(a) || a === 'open' || o.dateTime && a === 'title') continue // keep expanded details and tooltips
      if (a === 'style') o.style.cssText = n.style.cssText
      else n.hasAttribute(a) ? o.setAttribute(a, n.getAttribute(a)) : o.removeAttribute(a)
    }
    o.onclick = n.onclick
    fill(o, n.childNodes)
  })
  old.slice(now.length).forEach(o => o.remove())
}
