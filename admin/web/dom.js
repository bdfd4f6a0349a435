// Fetches data and builds the DOM. Data is inserted as text, never as HTML, which the Content-Security-Policy enforces.
export const $ = id => document.getElementById(id)

// get fetches a route of the admin API. It returns {status, data}, or {status, error} with the sidecar's message.
export async function get(path, params) {
  try {
    const response = await fetch(`/${path}/?format=json&` + new URLSearchParams(params)), { status } = response
    return response.ok ? { status, data: await response.json() } : { status, error: await response.text() }
  } catch {
    return { status: 0, error: 'No response from this sidecar.' }
  }
}

// el creates an HTML element. Null and empty children are skipped.
export function el(tag, props, ...children) {
  const element = Object.assign(document.createElement(tag), props)
  element.append(...children.filter(child => child != null && child !== ''))
  return element
}

export const muted = (tag, ...children) => el(tag, { className: 'muted' }, ...children)

// svgEl creates an SVG element.
export function svgEl(tag, attrs, ...children) {
  const element = document.createElementNS('http://www.w3.org/2000/svg', tag)
  for (const [name, value] of Object.entries(attrs)) element.setAttribute(name, value)
  element.append(...children)
  return element
}

export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text
}

// setChildren updates parent's children to match children. It keeps unchanged nodes, to preserve focus, selection and
// screen reader position.
export function setChildren(parent, children) {
  const oldNodes = [...parent.childNodes], newNodes = [...el('p', {}, ...children).childNodes]
  newNodes.forEach((node, i) => {
    const old = oldNodes[i]
    if (!old) return parent.append(node)
    if (old.nodeName !== node.nodeName) return old.replaceWith(node)
    if (old.nodeType !== Node.ELEMENT_NODE) {
      if (old.data !== node.data) old.data = node.data
      return
    }
    for (const name of new Set([...old.getAttributeNames(), ...node.getAttributeNames()])) {
      if (old.getAttribute(name) === node.getAttribute(name)) continue
      if (name === 'open' || old.dateTime && name === 'title') continue // keep expanded details and tooltips
      if (name === 'style') old.style.cssText = node.style.cssText
      else if (node.hasAttribute(name)) old.setAttribute(name, node.getAttribute(name))
      else old.removeAttribute(name)
    }
    old.onclick = node.onclick
    setChildren(old, node.childNodes)
  })
  oldNodes.slice(newNodes.length).forEach(old => old.remove())
}
