package proxy

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	maxBrokers    = 1024                // listeners for brokers
	maxTries      = 64                  // ports tried for one broker, where others hold them
	spread        = 256                 // ports for a cluster whose ids do not clash
	forgetAfter   = 24 * time.Hour      // how long a missing broker keeps its port
	storedTable   = "proxy/brokers"     // JSON of storedBrokers
	storedAnswers = "proxy/apiversions" // and the node id: ApiVersions responses, each after its two-byte version
	anyNode       = int32(-1)           // the bootstrap listener's node, and a broker's with an unknown id
)

// Store keeps this sidecar's small values across restarts.
type Store interface {
	// Get gives nil when there is no such value.
	Get(key string) ([]byte, error)
	Put(key string, value []byte) error
}

// table knows the upstream's brokers, and our address for each. An id keeps its port wherever its broker moves.
type table struct {
	proxy *Proxy

	mu       sync.RWMutex
	brokers  map[int32]*broker
	ports    map[int]int32 // of brokers
	own      []*net.TCPAddr
	current  []int32 // ids of the newest known non-empty set of brokers, ascending
	cluster  string
	control  int32
	answers  map[int32]*kmsg.ApiVersionsResponse // by node id
	common   *kmsg.ApiVersionsResponse           // what the answers of current have in common; nil if there are none
	topicIDs bool                                // all of current have Metadata 10
	byName   bool                                // and some find no topic by its id (byname.go)

	list           []byte // of all topics (topiclist.go)
	listWithoutIDs []byte
	used           map[string]wire.ListedTopic // that clients have named (topiccache.go)

	saved   []byte            // what storedTable is, or is to be
	unsaved map[string][]byte // by key; nil removes it
	saving  chan struct{}     // capacity 1: something is unsaved
}

type broker struct {
	id       int32
	addr     string // the upstream's, host:port
	rack     *string
	port     int  // ours once there is a listener; 0: not yet chosen
	told     bool // clients may know the port
	seen     time.Time
	listener *listener // nil while the port is not ours
}

type storedBrokers struct {
	Listen  string         `json:"listen"` // ports count from here
	Cluster string         `json:"cluster"`
	Control int32          `json:"controller"`
	Current []int32        `json:"current"`
	Brokers []storedBroker `json:"brokers"`
}

type storedBroker struct {
	ID   int32     `json:"id"`
	Addr string    `json:"upstream"`
	Rack *string   `json:"rack,omitempty"`
	Port int       `json:"port"`
	Seen time.Time `json:"seen"`
}

func (t *table) init(p *Proxy) {
	t.proxy = p
	t.brokers = map[int32]*broker{}
	t.ports = map[int]int32{}
	t.used = map[string]wire.ListedTopic{}
	t.answers = map[int32]*kmsg.ApiVersionsResponse{}
	t.unsaved = map[string][]byte{}
	t.saving = make(chan struct{}, 1)
	t.control = -1
}

// load restores what an earlier run knew, and binds its ports: clients keep connecting to them.
func (t *table) load() {
	raw, err := t.proxy.store.Get(storedTable)
	if err != nil || raw == nil {
		return
	}
	var s storedBrokers
	if err := json.Unmarshal(raw, &s); err != nil {
		t.proxy.logger.Warn("the saved broker table is unreadable and is rebuilt", "err", err)
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.list, _ = t.proxy.store.Get(storedList)
	used, _ := t.proxy.store.Get(storedUsed)
	t.used, _ = parseTopics(used)
	t.cluster, t.control, t.current = s.Cluster, s.Control, s.Current
	for _, b := range s.Brokers {
		switch {
		case slices.Contains(s.Current, b.ID):
			b.Seen = time.Now() // as far as we knew when we ended
		case time.Since(b.Seen) > forgetAfter:
			t.save(versionsKey(b.ID), nil)
			continue
		}
		kept := &broker{id: b.ID, addr: b.Addr, rack: b.Rack, seen: b.Seen}
		if s.Listen == t.proxy.config.Listen && t.proxy.basePort != 0 {
			kept.port, kept.told = b.Port, true
		}
		t.brokers[b.ID] = kept
		if kept.port != 0 {
			t.ports[kept.port] = b.ID
		}
	}
	for _, id := range slices.Sorted(maps.Keys(t.brokers)) {
		t.loadVersions(id)
		t.bindBroker(t.brokers[id], false)
	}
	t.loadVersions(anyNode)
	t.judgeVersions()
}

// saveBrokers is called with mu held.
func (t *table) saveBrokers() {
	s := storedBrokers{Listen: t.proxy.config.Listen, Cluster: t.cluster, Control: t.control, Current: t.current}
	for _, id := range slices.Sorted(maps.Keys(t.brokers)) {
		b := t.brokers[id]
		seen := b.seen.Truncate(time.Hour).Add(time.Hour) // so that most sightings change nothing
		s.Brokers = append(s.Brokers, storedBroker{ID: b.id, Addr: b.addr, Rack: b.rack, Port: b.port, Seen: seen})
	}
	if raw, err := json.Marshal(s); err == nil && !bytes.Equal(raw, t.saved) {
		t.saved = raw
		t.save(storedTable, raw)
	}
}

// save stores a value soon; nil removes it. It is called with mu held, and does not wait for a disk: clients wait for mu.
func (t *table) save(key string, value []byte) {
	t.unsaved[key] = value
	select {
	case t.saving <- struct{}{}:
	default:
	}
}

// saveTable stores unsaved values until the proxy ends, and the rest then.
func (p *Proxy) saveTable() {
	defer p.running.Done()
	for {
		select {
		case <-p.table.saving:
			p.table.store()
		case <-p.ctx.Done():
			return
		}
	}
}

func (t *table) store() {
	t.mu.Lock()
	unsaved := t.unsaved
	t.unsaved = map[string][]byte{}
	t.mu.Unlock()
	for key, value := range unsaved {
		if err := t.proxy.store.Put(key, value); err != nil {
			t.proxy.warnings.Warnf("the broker table could not be saved for the next start (%s): %v", key, err)
		}
	}
}

// setBrokers takes the answer to our own client: it says which brokers exist.
func (t *table) setBrokers(b upstream.Brokers) {
	if len(b.Brokers) == 0 {
		return
	}
	endpoints := make([]wire.Endpoint, 0, len(b.Brokers))
	for _, x := range b.Brokers {
		endpoints = append(endpoints, wire.Endpoint{ID: x.ID, Host: x.Host, Port: x.Port, Rack: x.Rack})
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.add(endpoints, true, false)
	t.cluster, t.control = b.ClusterID, b.ControllerID
	t.setCurrent(endpoints)
	t.saveBrokers()
}

// setCurrent is called with mu held.
func (t *table) setCurrent(endpoints []wire.Endpoint) {
	t.current = t.current[:0:0]
	for _, e := range endpoints {
		if t.brokers[e.ID] != nil {
			t.current = append(t.current, e.ID)
		}
	}
	slices.Sort(t.current)
	t.judgeVersions()
}

// ownAge is how old our own client's answer may be to be preferred over those to others.
const ownAge = 2 * time.Minute

// learn takes brokers from a reply that is about to be written, so that the listeners it names exist first. all says that it
// names every broker. If our own client gets no answers (it may lack the password that our clients have) these replies are
// all we know.
func (t *table) learn(endpoints []wire.Endpoint, all bool) {
	if t.agrees(endpoints, all) {
		return
	}
	t.proxy.upstream.Nudge()
	own := t.proxy.upstream.Brokers()
	known := len(own.Brokers) > 0 && time.Since(own.At) < ownAge
	if known {
		t.setBrokers(own)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	changed := t.add(endpoints, !known, true)
	switch {
	case all && !known:
		t.setCurrent(endpoints)
	case len(t.current) == 0:
		t.current = slices.Sorted(maps.Keys(t.brokers))
		t.judgeVersions()
	case !changed:
		return
	}
	t.saveBrokers()
}

// agrees says whether a reply has nothing new.
func (t *table) agrees(endpoints []wire.Endpoint, all bool) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, e := range endpoints {
		b := t.brokers[e.ID]
		if b == nil || b.listener == nil || b.addr != addrOf(e) || all && !slices.Contains(t.current, e.ID) {
			return false
		}
	}
	return !all || len(endpoints) == len(t.current)
}

func addrOf(e wire.Endpoint) string { return net.JoinHostPort(e.Host, strconv.Itoa(int(e.Port))) }

// add adds unknown brokers, and with move new addresses of known ones. named says that they are about to be named to a
// client. It is called with mu held.
func (t *table) add(endpoints []wire.Endpoint, move, named bool) (changed bool) {
	if t.proxy.ctx.Err() != nil {
		return false // shutting down: no more listeners
	}
	now := time.Now()
	endpoints = slices.SortedFunc(slices.Values(endpoints), func(a, b wire.Endpoint) int { return cmp.Compare(a.ID, b.ID) })
	for _, e := range endpoints {
		b := t.brokers[e.ID]
		if b == nil {
			if len(t.brokers) >= maxBrokers || e.ID < 0 {
				t.proxy.warnings.Warnf("no listener for upstream broker %d: there are %d already", e.ID, maxBrokers)
				continue
			}
			b = &broker{id: e.ID}
			t.brokers[e.ID] = b
			t.loadVersions(e.ID)
		}
		if b.addr == "" || move {
			changed = changed || b.addr != addrOf(e)
			b.addr, b.rack = addrOf(e), e.Rack
		}
		b.seen = now
		if b.listener == nil {
			t.bindBroker(b, named)
			changed = true
		}
	}
	return changed
}

// bindBroker opens the listener of a broker. A port held by another process is never named to a client. If no client knows
// it, the next free one is used instead; if clients may remember it, it is waited for, unless the broker must be named now.
// It is called with mu held.
func (t *table) bindBroker(b *broker, named bool) {
	p := t.proxy
	if p.ctx.Err() != nil {
		return
	}
	var held []int
	for {
		if p.basePort != 0 && b.port == 0 {
			b.port = t.freePort(b.id, held)
			t.ports[b.port] = b.id
		}
		lns, port, err := p.bind(b.port)
		if err == nil {
			b.port = port
			t.listen(b, lns)
			return
		}
		taken := errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, syscall.EACCES)
		if p.basePort == 0 || !taken || b.told && !named || len(held) == maxTries {
			p.warnings.Warnf("port %d, for upstream broker %d, cannot be bound (%v): free it, or choose other ports with --listen; trying again every second", b.port, b.id, err)
			p.wakeKeeper()
			return
		}
		p.warnings.Warnf("port %d, for upstream broker %d, is held by another process, so the next free one is taken; --listen moves them all", b.port, b.id)
		held = append(held, b.port)
		delete(t.ports, b.port)
		b.port, b.told = 0, false
	}
}

func (t *table) listen(b *broker, lns []net.Listener) {
	p := t.proxy
	b.told = true
	b.listener = &listener{node: b.id, lns: lns}
	t.addOwn(lns)
	p.metrics.Add(tracing.BrokerListeners, 1)
	p.logger.Info("listening for upstream broker", "node", b.id, "addr", net.JoinHostPort(p.advertiseHost, strconv.Itoa(b.port)), "upstream", b.addr)
	p.accept(b.listener)
}

// freePort returns the port of a new broker: that of its id, or the next one that no other broker has and that was not found
// taken.
func (t *table) freePort(id int32, held []int) int {
	first := t.proxy.basePort + 1
	for i := range maxBrokers {
		port := first + (int(id)%spread+i)%maxBrokers
		if _, taken := t.ports[port]; !taken && port < 1<<16 && !slices.Contains(held, port) {
			return port
		}
	}
	return first + int(id)%spread // more brokers than ports below 65,536: binding will report it
}

func (t *table) addOwn(lns []net.Listener) {
	for _, ln := range lns {
		if addr, ok := ln.Addr().(*net.TCPAddr); ok {
			t.own = append(t.own, addr)
		}
	}
}

// isOwn says whether a connection that we dialled led to one of our own listeners.
func (t *table) isOwn(remote, local net.Addr) bool {
	to, ok := remote.(*net.TCPAddr)
	from, ok2 := local.(*net.TCPAddr)
	if !ok || !ok2 {
		return false
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.ContainsFunc(t.own, func(own *net.TCPAddr) bool {
		return own.Port == to.Port && (own.IP.Equal(to.IP) || own.IP.IsUnspecified() && to.IP.Equal(from.IP))
	})
}

// advertise returns our address for a node id, if its listener exists.
func (t *table) advertise(node int32) (host string, port int32, ok bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	b := t.brokers[node]
	if b == nil || b.listener == nil {
		return "", 0, false
	}
	return t.proxy.advertiseHost, int32(b.port), true
}

// open binds the listener of a broker about to be named, if binding failed before.
func (t *table) open(node int32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if b := t.brokers[node]; b != nil && b.listener == nil {
		t.bindBroker(b, true)
		t.saveBrokers()
	}
}

// coordinatorOf returns the node that we name as a group's coordinator, and our address for it.
func (t *table) coordinatorOf(group string) (node int32, host string, port int32, ok bool) {
	node, ok = coordinatorOf(group, t.nodes())
	if !ok {
		return -1, "", -1, false
	}
	if host, port, ok = t.advertise(node); !ok {
		t.open(node)
		host, port, ok = t.advertise(node)
	}
	return node, host, port, ok
}

// nodes are the ids of the brokers; the slice must not be changed.
func (t *table) nodes() []int32 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.current
}

// addrOf returns a node's upstream address, or "".
func (t *table) addrOf(node int32) string {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if b := t.brokers[node]; b != nil {
		return b.addr
	}
	return ""
}

// others are addresses for requests that any broker can answer: the current brokers, starting some way into the list, then
// the bootstrap servers; suspected ones come last.
func (t *table) others(avoid string, start int) []string {
	t.mu.RLock()
	var all []string
	for i := range t.current {
		if b := t.brokers[t.current[(i+start)%len(t.current)]]; b != nil && b.addr != avoid {
			all = append(all, b.addr)
		}
	}
	t.mu.RUnlock()
	for _, seed := range t.proxy.config.Upstream {
		if seed != avoid && !slices.Contains(all, seed) {
			all = append(all, seed)
		}
	}
	return t.healthyFirst(all)
}

// anyAddrs are the addresses for a connection to the bootstrap listener: the bootstrap servers, then all others.
func (t *table) anyAddrs() []string {
	all := slices.Clone(t.proxy.config.Upstream)
	for _, addr := range t.others("", 0) {
		if !slices.Contains(all, addr) {
			all = append(all, addr)
		}
	}
	return t.healthyFirst(all)
}

func (t *table) healthyFirst(addrs []string) []string {
	rank := func(addr string) int {
		if t.proxy.health.suspected(addr) {
			return 1
		}
		return 0
	}
	slices.SortStableFunc(addrs, func(a, b string) int { return cmp.Compare(rank(a), rank(b)) })
	return addrs
}

// wanted says whether an address is a broker's or a bootstrap server's.
func (t *table) wanted(addr string) bool {
	if slices.Contains(t.proxy.config.Upstream, addr) {
		return true
	}
	return t.nodeOf(addr) != anyNode
}

func (t *table) nodeOf(addr string) int32 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, b := range t.brokers {
		if b.addr == addr {
			return b.id
		}
	}
	return anyNode
}

// keep binds ports that could not be bound, and releases those of missing brokers. It returns when to call it again.
func (t *table) keep(now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	again := time.Hour
	changed := false
	for _, id := range t.current {
		if b := t.brokers[id]; b != nil {
			b.seen = now
		}
	}
	for _, b := range t.brokers {
		switch {
		case now.Sub(b.seen) > forgetAfter:
			t.forget(b)
			changed = true
		case b.listener == nil:
			t.bindBroker(b, false)
			if b.listener == nil {
				again = time.Second
			} else {
				changed = true
			}
		}
	}
	if changed {
		t.saveBrokers()
	}
	return again
}

func (t *table) forget(b *broker) {
	delete(t.brokers, b.id)
	delete(t.ports, b.port)
	delete(t.answers, b.id)
	t.save(versionsKey(b.id), nil)
	if b.listener == nil {
		return
	}
	t.proxy.logger.Info("upstream broker has been gone for a day; its port is released", "node", b.id, "port", b.port)
	t.proxy.metrics.Add(tracing.BrokerListeners, -1)
	b.listener.close()
	t.own = slices.DeleteFunc(t.own, func(a *net.TCPAddr) bool { return a.Port == b.port })
}

// bind listens on a port of the configured host (0: any), on both loopback addresses if it is one of them.
func (p *Proxy) bind(port int) ([]net.Listener, int, error) {
	first, err := p.config.Listener("tcp", net.JoinHostPort(p.listenHost, strconv.Itoa(port)))
	if err != nil {
		return nil, 0, err
	}
	if addr, ok := first.Addr().(*net.TCPAddr); ok {
		port = addr.Port
	}
	lns := []net.Listener{first}
	if p.listenHost != loopback {
		return lns, port, nil
	}
	second, err := p.config.Listener("tcp", net.JoinHostPort("::1", strconv.Itoa(port)))
	switch {
	case err == nil:
		lns = append(lns, second)
	case errors.Is(err, syscall.EADDRINUSE):
		p.warnings.Warnf("port %d is taken on ::1, so clients that use localhost should be given 127.0.0.1", port)
	default: // no IPv6 here
	}
	return lns, port, nil
}

// ReadListen reads --listen and --advertise-clients: what to bind, and what clients are told. Without a host, and for
// localhost, 127.0.0.1 and ::1, host is 127.0.0.1, which stands for both loopback addresses; any other address is bound as
// it is. Clients are told 127.0.0.1, or the requested address in 127.0.0.0/8; otherwise they need a name.
func ReadListen(listen, advertise string) (host string, port int, advertised string, err error) {
	host, portText, err := net.SplitHostPort(listen)
	if err != nil {
		return "", 0, "", fmt.Errorf("--listen %s: %w", listen, err)
	}
	if port, err = strconv.Atoi(portText); err != nil || port < 0 || port > 1<<16-1 {
		return "", 0, "", fmt.Errorf("--listen %s: %q is no port", listen, portText)
	}
	if ip := net.ParseIP(host); host == "" || strings.EqualFold(host, "localhost") || ip.Equal(net.IPv6loopback) {
		host = loopback
	}
	switch {
	case net.ParseIP(host).IsLoopback():
		return host, port, cmp.Or(advertise, host), nil
	case advertise == "":
		return "", 0, "", fmt.Errorf("--listen %s: clients elsewhere could connect, without encryption or a password, and need a name by which to reach this sidecar: "+
			"add --advertise-clients HOST, or listen on 127.0.0.1", listen)
	}
	return host, port, advertise, nil
}
