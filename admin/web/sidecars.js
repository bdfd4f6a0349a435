// The header: the health of the sidecars, the upstream cluster and mirroring, and its expandable details.
import { $, el, setChildren, setText } from './dom.js'
import { command } from './command.js'
import { capitalize, count, number } from './format.js'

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

// Each check returns a level and a few words. The levels are listed worst first.
const levels = ['bad', 'warn', 'muted', 'good']

function checkSidecars(members) {
  const alive = members.filter(isAlive), down = members.length - alive.length
  const behind = alive.filter(m => m.in_sync === false).length, all = count(members.length, 'sidecar')
  if (!members.some(m => m.active)) return ['bad', 'No sidecar is serving groups']
  const upstreams = new Set(members.filter(m => (m.self || m.active) && m.upstream).map(m => m.upstream))
  if (upstreams.size > 1) return ['bad', 'Sidecars use different Kafka clusters']
  if (down) return ['warn', `${down} of ${all} down`]
  if (behind) return ['warn', `${behind} of ${all} catching up`]
  if (new Set(alive.map(m => !m.client_acls)).size > 1) return ['warn', 'Only some sidecars check ACLs']
  return ['good', all + (members.filter(m => m.role === 'voter').length < 3 ? ', no failover' : ' running')]
}

function checkUpstream({ error, warning, brokers }) {
  if (error) return ['bad', 'Kafka unreachable']
  if (warning) return ['warn', 'Kafka needs attention']
  return brokers.length ? ['good', 'Kafka connected'] : ['warn', 'Connecting to Kafka']
}

// checkMirroring reads the active sidecar's summary, which is all that other sidecars know of it in every version.
function checkMirroring(upstream, summary, list) {
  if (summary.includes('--upstream-offsets off')) return ['muted', 'Mirroring off']
  const groups = list?.groups?.filter(g => g.unmirrored).length
  if (upstream.error) return ['warn', 'Offsets not mirrored']
  if (groups) return ['warn', `Offsets of ${count(groups, 'group')} not mirrored`]
  if (upstream.offsets_degraded || summary.includes('behind')) return ['warn', 'Some offsets not mirrored']
  return summary.startsWith('up to date') ? ['good', 'Offsets mirrored'] : ['muted', 'Mirroring unknown']
}

// showDisconnected replaces the header's checks, which are no longer current.
export function showDisconnected() {
  $('state').className = 'muted'
  setChildren($('summary'), [el('span', {}, 'State of the sidecars and Kafka unknown')])
  setChildren($('cluster-details'), [el('li', {}, 'This sidecar is not responding.')])
  for (const id of ['sidecars', 'upstream']) setChildren($(id), [])
}

// showSidecars renders the header. list is the active sidecar's current list of groups, if there is one.
export function showSidecars(overview, list) {
  const { upstream } = overview, members = overview.members.filter(m => m.state !== 'left' || m.role === 'voter')
  const offsets = !upstream.offsets_degraded && list?.upstream_offsets || upstream.offsets
  const checks = [checkSidecars(members), checkUpstream(upstream), checkMirroring(upstream, offsets, list)]
  setText($('cluster'), `${overview.cluster} · ${overview.version}${overview.draining ? ' · stopping' : ''}`)
  $('state').className = levels.find(level => checks.some(check => check[0] === level))
  setChildren($('summary'), checks.map(([className, text]) => el('span', { className }, text)))
  const problem = upstream.error || upstream.warning
  setChildren($('upstream'),
    problem ? [`${capitalize(problem)}. To diagnose it, run`, command(overview.doctor_command)] : [])
  setChildren($('cluster-details'), [
    `Sidecars: ${overview.summary}`,
    `Upstream cluster: ${count(upstream.brokers.length, 'broker')}, at ${upstream.seeds.join(', ')}`,
    `Offsets: ${offsets}`,
  ].map(line => el('li', {}, line)))
  const cards = members.slice(0, maxCards).map(m => sidecarCard(m, overview.version)), more = members.length - maxCards
  if (more > 0) cards.push(el('li', {}, el('a', { href: '/members' }, count(more, 'more sidecar'))))
  setChildren($('sidecars'), cards)
}
