// The summary line for the sidecars and the upstream cluster, and its expandable details.
import { $, fill, make, set } from '/dashboard/dom.js'
import { count, number } from '/dashboard/words.js'

const most = 12

// showSidecars renders the sidecar cluster's status. offsets describes the state of offset mirroring.
export function showSidecars(told, offsets = told.upstream.offsets) {
  const up = told.upstream, all = told.members.filter(m => m.state !== 'left' || m.role === 'voter')
  const alive = m => m.state === 'alive' || m.state === 'leaving'
  set($('cluster'), `${told.cluster} · ${told.version}${told.draining ? ' · stopping' : ''}`)
  const how = !all.some(m => m.active) ? 'bad' : all.some(m => !alive(m) || m.in_sync === false) ? 'warn' : 'good'
  $('state').className = up.error ? 'bad' : how
  $('summary').className = how === 'good' ? '' : how
  set($('summary'), 'Sidecars: ' + told.summary.replace(/\.$/, '') + '. ')
  $('kafka').className = up.error ? 'bad' : ''
  set($('kafka'), up.error ? `Your Kafka does not answer: ${up.error}; “offset-sidecar doctor” finds out more.`
    : `Your Kafka: ${count(up.brokers.length, 'broker')}; offsets there: ${offsets}.`)
  const cards = all.slice(0, most).map(m => make('li', { className: m.active ? 'active' : '' },
    make('b', { className: 'id', title: m.id }, m.id.slice(0, 8)), m.self ? ' this sidecar' : '',
    make('div', {}, m.active ? 'active ' : '', m.role || 'unknown'),
    !alive(m) ? make('div', { className: 'bad' }, m.state || 'down') : m.in_sync == null ? ''
      : make('div', { className: m.in_sync ? 'good' : 'warn' }, m.in_sync ? 'in sync' : `not in sync, lacks ${number(m.lag)} ${m.lag === 1 ? 'entry' : 'entries'}`),
    make('small', {}, [m.machine, m.zone, m.version !== told.version && m.version].filter(Boolean).join(' · '))))
  if (all.length > most) cards.push(make('li', {}, `and ${count(all.length - most, 'more sidecar')}: `, make('a', { href: '/members' }, '/members')))
  cards.push(make('li', {}, make('b', {}, 'Your Kafka'),
    make('div', { className: up.error ? 'bad' : 'good' }, up.error ? 'does not answer' : count(up.brokers.length, 'broker')),
    make('small', {}, up.seeds.join(', '))))
  fill($('sidecars'), cards)
}
