package proxy

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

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

	mu             sync.RWMutex // guards all fields below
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

// broker is an upstream broker and its listener. It is guarded by brokerTable.mu.
type broker struct {
	id         int32
	addr       string // upstream host:port; "" from a change of --upstream until the cluster lists the broker
	rack       *string
	port       int  // listener port; 0 if not chosen yet
	advertised bool // clients may know the port
	lastSeen   time.Time
	listener   *listener // nil while the port is not bound
}

// brokerListing specifies how many of the brokers a response names.
type brokerListing uint8

const (
	someBrokers brokerListing = iota // such as a coordinator, or new leaders
	allBrokers
)

// addrPolicy specifies whether a broker list is trusted over the addresses that the table already has.
type addrPolicy uint8

const (
	keepAddrs addrPolicy = iota
	updateAddrs
)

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

// setBrokers updates the table from the sidecar's own upstream client, whose addresses are authoritative.
func (t *brokerTable) setBrokers(cluster upstream.Brokers) {
	if len(cluster.Brokers) == 0 {
		return
	}

	endpoints := make([]wire.Endpoint, 0, len(cluster.Brokers))
	for _, b := range cluster.Brokers {
		endpoints = append(endpoints, wire.Endpoint{ID: b.ID, Host: b.Host, Port: b.Port, Rack: b.Rack})
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	t.add(endpoints, updateAddrs, waitForPort)
	t.clusterID = cluster.ClusterID
	t.controller = cluster.ControllerID
	t.setCurrent(endpoints)
	t.saveBrokers()
}

// setCurrent replaces the list of current brokers. The caller holds mu.
func (t *brokerTable) setCurrent(endpoints []wire.Endpoint) {
	// Callers of nodes may still be reading the old array, so it is not reused.
	t.currentIDs = t.currentIDs[:0:0]
	for _, e := range endpoints {
		if t.brokers[e.ID] != nil {
			t.currentIDs = append(t.currentIDs, e.ID)
		}
	}
	slices.Sort(t.currentIDs)
	t.updateCommonVersions()
}

// maxOwnMetadataAge is how long the upstream client's addresses take precedence over those in responses to clients.
const maxOwnMetadataAge = 2 * time.Minute

// learnBrokers opens listeners for the brokers in a response before the client receives it. If the sidecar's own client
// gets no metadata, for example because only the applications have credentials, these responses are the only source.
func (t *brokerTable) learnBrokers(endpoints []wire.Endpoint, listing brokerListing) {
	if t.upToDate(endpoints, listing) {
		return
	}

	// While the sidecar's own list is fresh, a response changes none of its addresses.
	t.proxy.upstream.RequestRefresh()
	own := t.proxy.upstream.Brokers()
	ownIsFresh := len(own.Brokers) > 0 && time.Since(own.At) < maxOwnMetadataAge
	policy := updateAddrs
	if ownIsFresh {
		t.setBrokers(own)
		policy = keepAddrs
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	changed := t.add(endpoints, policy, moveIfInUse)
	switch {
	case listing == allBrokers:
		// The client lists groups only at these brokers, so it would miss a group that is placed on any other.
		t.setCurrent(endpoints)
	case len(t.currentIDs) == 0:
		// Until a whole list arrives, the known brokers stand in for it, so that groups have a coordinator.
		t.currentIDs = slices.Sorted(maps.Keys(t.brokers))
		t.updateCommonVersions()
	case !changed:
		return
	}
	t.saveBrokers()
}

// upToDate reports whether the table already matches endpoints.
func (t *brokerTable) upToDate(endpoints []wire.Endpoint, listing brokerListing) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()

	for _, e := range endpoints {
		b := t.brokers[e.ID]
		if b == nil || b.listener == nil || b.addr != addrOf(e) {
			return false
		}
		if listing == allBrokers && !slices.Contains(t.currentIDs, e.ID) {
			return false
		}
	}
	return listing == someBrokers || len(endpoints) == len(t.currentIDs)
}

func addrOf(e wire.Endpoint) string { return net.JoinHostPort(e.Host, strconv.Itoa(int(e.Port))) }

// add inserts the unknown brokers, and opens the listeners that are missing. The caller holds mu.
func (t *brokerTable) add(endpoints []wire.Endpoint, addrs addrPolicy, ports portPolicy) (changed bool) {
	if t.proxy.ctx.Err() != nil {
		// Shutdown would miss a listener that is opened now.
		return false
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

		if b.addr == "" || addrs == updateAddrs {
			changed = changed || b.addr != addrOf(e)
			b.addr = addrOf(e)
			b.rack = e.Rack
		}
		b.lastSeen = now
		if b.listener == nil {
			t.bindBroker(b, ports)
			changed = true
		} else {
			b.listener.upstream.Store(new(b.addr))
		}
	}
	return changed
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
		id := t.currentIDs[(i+start)%len(t.currentIDs)]
		if b := t.brokers[id]; b != nil && b.addr != "" && b.addr != avoid {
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

// nodeOf returns the id of the broker at addr, or anyNode if none is known, as for many bootstrap addresses.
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
