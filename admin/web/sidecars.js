// The summary line for the sidecars and the upstream cluster, and its expandable details.
import { $, el, setChildren, setText } from '/dashboard/dom.js'
import { count, number } from '/dashboard/format.js'

const maxCards = 12

const isAlive = m => m.state === 'alive' || m.state === 'leaving'

function syncState(m) {
  if (!isAlive(m)) return el('div', { className: 'bad' }, m.state || 'down')
  if (m.in_sync == null) return ''
  if (m.in_sync) return el('div', { className: 'good' }, 'in sync')
  return el('div', { className: 'warn' }, `out of sync, ${number(m.lag)} ${m.lag === 1 ? 'entry' : 'entries'} behind`)
}

// sidecarCard renders one sidecar. Its version is shown only if it differs from ownVersion.
const sidecarCard = (m, ownVersion) => el('li', { className: m.active ? 'active' : '' },
  el('b', { className: 'id', title: m.id }, m.pod || m.id.slice(0, 8)), m.self ? ' this sidecar' : '',
  el('div', {}, m.active ? 'active ' : '', m.role || 'unknown'),
  syncState(m),
  el('small', {}, [m.machine, m.zone, m.version !== ownVersion && m.version].filter(Boolean).join(' · ')))

// showSidecars renders the sidecar cluster's status. offsets describes the state of offset mirroring.
export function showSidecars(overview, offsets = overview.upstream.offsets) {
  const { upstream } = overview, members = overview.members.filter(m => m.state !== 'left' || m.role === 'voter')
  setText($('cluster'), `${overview.cluster} · ${overview.version}${overview.draining ? ' · stopping' : ''}`)
  const health = !members.some(m => m.active) ? 'bad' : members.some(m => !isAlive(m) || m.in_sync === false) ? 'warn' : 'good'
  $('state').className = upstream.error ? 'bad' : health
  $('summary').className = health === 'good' ? '' : health
  setText($('summary'), 'Sidecars: ' + overview.summary.replace(/\.$/, '') + '. ')
  $('upstream').className = upstream.error ? 'bad' : ''
  setText($('upstream'), upstream.error
    ? `Upstream cluster unreachable: ${upstream.error}. Run “offset-sidecar doctor” to diagnose.`
    : `Upstream cluster: ${count(upstream.brokers.length, 'broker')}; offsets: ${offsets}.`)
  const cards = members.slice(0, maxCards).map(m => sidecarCard(m, overview.version))
  if (members.length > maxCards) {
    cards.push(el('li', {}, `and ${count(members.length - maxCards, 'more sidecar')}: `, el('a', { href: '/members' }, '/members')))
  }
  cards.push(el('li', {}, el('b', {}, 'Upstream cluster'),
    upstream.error ? el('div', { className: 'bad' }, 'unreachable')
      : el('div', { className: 'good' }, count(upstream.brokers.length, 'broker')),
    el('small', {}, upstream.seeds.join(', '))))
  setChildren($('sidecars'), cards)
}
