package proxy

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	maxBrokers      = 1024           // limit on broker listeners
	maxPortAttempts = 64             // ports tried for one broker when they are in use
	portSpread      = 256            // a broker's preferred port offset is its id modulo this
	brokerRetention = 24 * time.Hour // how long a removed broker keeps its port
	anyNode         = int32(-1)      // node id of the bootstrap listener and of unidentified brokers
)

// brokerTable tracks the upstream brokers and the listener for each. A node id keeps its port even if the broker's
// address changes.
type brokerTable struct {
	proxy *Proxy

	mu             sync.RWMutex
	brokers        map[int32]*broker
	ports          map[int]int32 // node id by listener port
	localAddrs     []*net.TCPAddr
	currentIDs     []int32 // sorted ids of the latest non-empty broker list
	clusterID      string
	controller     int32
	versions       map[int32]*kmsg.ApiVersionsResponse // by node id
	commonVersions *kmsg.ApiVersionsResponse           // shared by the current brokers; nil if none has responded
	topicIDs       bool                                // all current brokers support Metadata v10
	noLookupByID   bool                                // some of them cannot look up topics by id (byname.go)

	topicList           []byte // encoded list of all topics (topiclist.go)
	topicListWithoutIDs []byte
	usedTopics          map[string]wire.ListedTopic // topics that clients have requested (topiccache.go)

	lastSavedBrokers []byte            // latest value queued for brokersKey
	pendingWrites    map[string][]byte // pending writes; a nil value deletes the key
	saveNeeded       chan struct{}     // capacity 1; wakes saveTableLoop
}

type broker struct {
	id         int32
	addr       string // upstream host:port; "" from a change of --upstream until the cluster lists the broker
	rack       *string
	port       int  // listener port; 0 if not chosen yet
	advertised bool // clients may know the port
	lastSeen   time.Time
	listener   *listener // nil while the port is not bound
}

func (t *brokerTable) init(p *Proxy) {
	t.proxy = p
	t.brokers = map[int32]*broker{}
	t.ports = map[int]int32{}
	t.usedTopics = map[string]wire.ListedTopic{}
	t.versions = map[int32]*kmsg.ApiVersionsResponse{}
	t.pendingWrites = map[string][]byte{}
	t.saveNeeded = make(chan struct{}, 1)
	t.controller = -1
}

// setBrokers updates the table from the sidecar's own upstream client, whose broker list is authoritative.
func (t *brokerTable) setBrokers(b upstream.Brokers) {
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
	t.clusterID, t.controller = b.ClusterID, b.ControllerID
	t.setCurrent(endpoints)
	t.saveBrokers()
}

// setCurrent replaces the list of current brokers. The caller holds mu.
func (t *brokerTable) setCurrent(endpoints []wire.Endpoint) {
	t.currentIDs = t.currentIDs[:0:0]
	for _, e := range endpoints {
		if t.brokers[e.ID] != nil {
			t.currentIDs = append(t.currentIDs, e.ID)
		}
	}
	slices.Sort(t.currentIDs)
	t.updateCommonVersions()
}

// maxOwnMetadataAge is how long the upstream client's broker list takes precedence over responses sent to clients.
const maxOwnMetadataAge = 2 * time.Minute

// learnBrokers opens listeners for the brokers in a response before the client receives it. all means that the response
// lists every broker. If the sidecar's own client gets no metadata, for example because only the applications have
// credentials, these responses are the only source.
func (t *brokerTable) learnBrokers(endpoints []wire.Endpoint, all bool) {
	if t.upToDate(endpoints, all) {
		return
	}
	t.proxy.upstream.RequestRefresh()
	own := t.proxy.upstream.Brokers()
	ownIsFresh := len(own.Brokers) > 0 && time.Since(own.At) < maxOwnMetadataAge
	if ownIsFresh {
		t.setBrokers(own)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	changed := t.add(endpoints, !ownIsFresh, true)
	switch {
	case all && !ownIsFresh:
		t.setCurrent(endpoints)
	case len(t.currentIDs) == 0:
		t.currentIDs = slices.Sorted(maps.Keys(t.brokers))
		t.updateCommonVersions()
	case !changed:
		return
	}
	t.saveBrokers()
}

// upToDate reports whether the table already matches endpoints.
func (t *brokerTable) upToDate(endpoints []wire.Endpoint, all bool) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, e := range endpoints {
		b := t.brokers[e.ID]
		if b == nil || b.listener == nil || b.addr != addrOf(e) || all && !slices.Contains(t.currentIDs, e.ID) {
			return false
		}
	}
	return !all || len(endpoints) == len(t.currentIDs)
}

func addrOf(e wire.Endpoint) string { return net.JoinHostPort(e.Host, strconv.Itoa(int(e.Port))) }

// add inserts unknown brokers. If updateAddrs is set, it also updates the addresses of known ones. advertising means
// that the brokers are about to be advertised to a client. The caller holds mu.
func (t *brokerTable) add(endpoints []wire.Endpoint, updateAddrs, advertising bool) (changed bool) {
	if t.proxy.ctx.Err() != nil {
		return false // shutting down: no more listeners
	}
	now := time.Now()
	byID := func(a, b wire.Endpoint) int { return cmp.Compare(a.ID, b.ID) }
	endpoints = slices.SortedFunc(slices.Values(endpoints), byID)
	for _, e := range endpoints {
		b := t.brokers[e.ID]
		if b == nil {
			if len(t.brokers) >= maxBrokers || e.ID < 0 {
				t.proxy.warnings.WarnLimited(fmt.Sprint("no listener ", e.ID), 1,
					"no listener for upstream broker: too many brokers or invalid node id",
					"node", e.ID, "limit", maxBrokers)
				continue
			}
			b = &broker{id: e.ID}
			t.brokers[e.ID] = b
			t.loadVersions(e.ID)
		}
		if b.addr == "" || updateAddrs {
			changed = changed || b.addr != addrOf(e)
			b.addr, b.rack = addrOf(e), e.Rack
		}
		b.lastSeen = now
		if b.listener == nil {
			t.bindBroker(b, advertising)
			changed = true
		} else {
			b.listener.upstream.Store(new(b.addr))
		}
	}
	return changed
}

// bindBroker opens a broker's listener. A port that belongs to another process is never advertised, so if the port is
// in use, the next free one is tried. The exception is a port that clients may remember: it is retried later, unless
// the broker must be advertised now (advertising). The caller holds mu.
func (t *brokerTable) bindBroker(b *broker, advertising bool) {
	p := t.proxy
	if p.ctx.Err() != nil {
		return
	}
	var skipped []int
	for {
		if p.basePort != 0 && b.port == 0 {
			b.port = t.freePort(b.id, skipped)
			t.ports[b.port] = b.id
		}
		lns, port, err := p.bind(b.port)
		if err == nil {
			b.port = port
			t.listen(b, lns)
			return
		}
		inUse := errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, syscall.EACCES)
		if p.basePort == 0 || !inUse || b.advertised && !advertising || len(skipped) == maxPortAttempts {
			p.warnings.WarnLimited(fmt.Sprint("bind ", b.port, b.id), 1,
				"cannot bind broker port, retrying every second",
				"port", b.port, "node", b.id, "err", err, "hint", "free the port, or choose other ports with --listen")
			p.scheduleRebind()
			return
		}
		p.warnings.WarnLimited(fmt.Sprint("in use ", b.port, b.id), 1, "broker port is in use, trying the next one",
			"port", b.port, "node", b.id, "hint", "change --listen to move all broker ports")
		skipped = append(skipped, b.port)
		delete(t.ports, b.port)
		b.port, b.advertised = 0, false
	}
}

func (t *brokerTable) listen(b *broker, lns []net.Listener) {
	p := t.proxy
	b.advertised = true
	b.listener = &listener{node: b.id, lns: lns}
	b.listener.upstream.Store(new(b.addr))
	t.addLocalAddrs(lns)
	p.metrics.Add(tracing.BrokerListeners, 1)
	addr := net.JoinHostPort(p.advertiseHost, strconv.Itoa(b.port))
	p.logger.Info("listening for upstream broker", "node", b.id, "addr", addr, "upstream", b.addr)
	p.accept(b.listener)
}

// freePort picks a port for a new broker. It starts at the port derived from the id, and skips other brokers' ports and
// those in skipped.
func (t *brokerTable) freePort(id int32, skipped []int) int {
	first := t.proxy.basePort + 1
	for i := range maxBrokers {
		port := first + (int(id)%portSpread+i)%maxBrokers
		if _, inUse := t.ports[port]; !inUse && port < 1<<16 && !slices.Contains(skipped, port) {
			return port
		}
	}
	return first + int(id)%portSpread // no port left below 65536; the bind reports the error
}

func (t *brokerTable) addLocalAddrs(lns []net.Listener) {
	for _, ln := range lns {
		if addr, ok := ln.Addr().(*net.TCPAddr); ok {
			t.localAddrs = append(t.localAddrs, addr)
		}
	}
}

// isSelf reports whether an outgoing connection has reached one of this proxy's own listeners.
func (t *brokerTable) isSelf(remote, local net.Addr) bool {
	to, ok := remote.(*net.TCPAddr)
	from, ok2 := local.(*net.TCPAddr)
	if !ok || !ok2 {
		return false
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.ContainsFunc(t.localAddrs, func(own *net.TCPAddr) bool {
		return own.Port == to.Port && (own.IP.Equal(to.IP) || own.IP.IsUnspecified() && to.IP.Equal(from.IP))
	})
}

// advertise returns the address of a node's listener. ok is false if it has none.
func (t *brokerTable) advertise(node int32) (host string, port int32, ok bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	b := t.brokers[node]
	if b == nil || b.listener == nil {
		return "", 0, false
	}
	return t.proxy.advertiseHost, int32(b.port), true
}

// ensureListener retries a failed bind for a broker that is about to be advertised.
func (t *brokerTable) ensureListener(node int32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if b := t.brokers[node]; b != nil && b.listener == nil {
		t.bindBroker(b, true)
		t.saveBrokers()
	}
}

// coordinatorOf returns the node advertised as a group's coordinator, and the address of its listener.
func (t *brokerTable) coordinatorOf(group string) (node int32, host string, port int32, ok bool) {
	node, ok = coordinatorOf(group, t.nodes())
	if !ok {
		return -1, "", -1, false
	}
	if host, port, ok = t.advertise(node); !ok {
		t.ensureListener(node)
		host, port, ok = t.advertise(node)
	}
	return node, host, port, ok
}

// nodes returns the ids of the current brokers. The caller must not modify the slice.
func (t *brokerTable) nodes() []int32 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.currentIDs
}

// addrOf returns a node's upstream address, or "".
func (t *brokerTable) addrOf(node int32) string {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if b := t.brokers[node]; b != nil {
		return b.addr
	}
	return ""
}

// fallbackAddrs returns the addresses to try for a request that any broker can serve: the current brokers, rotated by
// start, then the bootstrap servers. It omits avoid and puts suspected addresses last.
func (t *brokerTable) fallbackAddrs(avoid string, start int) []string {
	t.mu.RLock()
	var all []string
	for i := range t.currentIDs {
		if b := t.brokers[t.currentIDs[(i+start)%len(t.currentIDs)]]; b != nil && b.addr != "" && b.addr != avoid {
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

// bootstrapAddrs returns the addresses to try for a client of the bootstrap listener: the bootstrap servers, then the
// brokers. Suspected addresses come last.
func (t *brokerTable) bootstrapAddrs() []string {
	all := slices.Clone(t.proxy.config.Upstream)
	for _, addr := range t.fallbackAddrs("", 0) {
		if !slices.Contains(all, addr) {
			all = append(all, addr)
		}
	}
	return t.healthyFirst(all)
}

func (t *brokerTable) healthyFirst(addrs []string) []string {
	rank := func(addr string) int {
		if t.proxy.health.suspected(addr) {
			return 1
		}
		return 0
	}
	slices.SortStableFunc(addrs, func(a, b string) int { return cmp.Compare(rank(a), rank(b)) })
	return addrs
}

// isKnownAddr reports whether addr belongs to a broker or a bootstrap server.
func (t *brokerTable) isKnownAddr(addr string) bool {
	if slices.Contains(t.proxy.config.Upstream, addr) {
		return true
	}
	return t.nodeOf(addr) != anyNode
}

func (t *brokerTable) nodeOf(addr string) int32 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, b := range t.brokers {
		if b.addr == addr {
			return b.id
		}
	}
	return anyNode
}

// maintain retries failed binds and frees the ports of expired brokers. It returns the delay until the next call.
func (t *brokerTable) maintain(now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	next := time.Hour
	changed := false
	for _, id := range t.currentIDs {
		if b := t.brokers[id]; b != nil {
			b.lastSeen = now
		}
	}
	for _, b := range t.brokers {
		switch {
		case now.Sub(b.lastSeen) > brokerRetention:
			t.forget(b)
			changed = true
		case b.listener == nil:
			t.bindBroker(b, false)
			if b.listener == nil {
				next = time.Second
			} else {
				changed = true
			}
		}
	}
	if changed {
		t.saveBrokers()
	}
	return next
}

func (t *brokerTable) forget(b *broker) {
	delete(t.brokers, b.id)
	delete(t.ports, b.port)
	delete(t.versions, b.id)
	t.save(versionsKey(b.id), nil)
	if b.listener == nil {
		return
	}
	t.proxy.logger.Info("freed the port of an upstream broker not seen for a day", "node", b.id, "port", b.port)
	t.proxy.metrics.Add(tracing.BrokerListeners, -1)
	b.listener.close()
	t.localAddrs = slices.DeleteFunc(t.localAddrs, func(a *net.TCPAddr) bool { return a.Port == b.port })
}
