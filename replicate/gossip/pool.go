package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"
	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/internal/slowlock"
)

// Pool is this sidecar's view of the gossip pool: the list of all sidecars in its cluster.
type Pool struct {
	nodeID, serfName string
	log              *slog.Logger
	config           Config
	timing           Timing

	serf        *serf.Serf
	port        *port
	view        atomic.Pointer[memberView]
	identity    atomic.Pointer[identity]
	brokenConns atomic.Uint64 // connections that timed out or were closed early
	rejections  atomic.Uint64 // counted by reject
	udpFailures atomic.Uint64 // counted by warnBlockedUDP
	lastJoin    atomic.Pointer[JoinResult]
	outsiders   outsiders
	foreigners  nodeSet // rejected for their namespace

	tagsMu   slowlock.Mutex
	sentTags map[string]string

	warnedDuplicates map[string]bool // duplicates already logged; owned by updateViewLoop
	events           chan serf.Event
	viewStale        chan struct{}
	joinNow          chan struct{}
	stop             chan struct{}
	workers          sync.WaitGroup
	closeOnce        sync.Once
}

// identity is what this node's tags say about its cluster. A field is "" while it is unknown.
type identity struct{ clusterID, namespace string }

const (
	maxSavedAddresses  = 32 // gossip addresses saved for the next start
	maxConcurrentJoins = 4
	streamTimeout      = 3 * time.Second // timeout for a push/pull with one member
	defaultPort        = "7946"
)

// Open binds the gossip port and keeps looking for other members in the background.
func Open(c Config) (*Pool, error) {
	if c.Node == "" || strings.Contains(c.Node, ".") {
		return nil, fmt.Errorf("invalid node ID %q", c.Node)
	}
	g := &Pool{
		nodeID: c.Node, serfName: c.Node + "." + strconv.FormatInt(time.Now().UnixMicro(), 36),
		log: c.Logger, config: c, timing: cmp.Or(c.Timing, DefaultTiming), warnedDuplicates: map[string]bool{},
		events: make(chan serf.Event, 64), viewStale: make(chan struct{}, 1), stop: make(chan struct{}),
		joinNow: make(chan struct{}, 1),
	}
	g.sentTags = g.allTags(c.Tags)
	g.lastJoin.Store(&JoinResult{})
	g.noteIdentity(c.Tags)
	g.view.Store(&memberView{changed: make(chan struct{})})
	config, err := g.serfConfig()
	if err != nil {
		return nil, err
	}
	g.workers.Go(g.readEvents)
	if g.serf, err = serf.Create(config); err != nil {
		close(g.stop)
		return nil, errors.Join(fmt.Errorf("start gossip: %w", err), g.port.abandon())
	}
	g.updateView()
	g.workers.Go(g.updateViewLoop)
	g.workers.Go(g.joinLoop)
	if c.ReadKeyring != nil {
		g.workers.Go(func() { g.reloadKeysLoop(config.MemberlistConfig.Keyring) })
	}
	return g, nil
}

// serfConfig binds the gossip port and returns the serf configuration.
func (g *Pool) serfConfig() (*serf.Config, error) {
	keys := g.config.Keyring
	if err := validateKeys(keys); err != nil {
		return nil, err
	}

	logger := log.New(&logWriter{pool: g}, "", 0)
	m := memberlist.DefaultLANConfig()
	m.Logger, m.LogOutput = logger, nil
	// memberlist drops packets and streams with a different label before any other check.
	m.Label = g.config.Cluster
	if len(m.Label) > memberlist.LabelMaxSize {
		return nil, fmt.Errorf("--cluster is longer than %d bytes", memberlist.LabelMaxSize)
	}
	if len(keys) > 0 {
		ring, err := memberlist.NewKeyring(keys, keys[0])
		if err != nil {
			return nil, fmt.Errorf("gossip key: %w", err)
		}
		m.Keyring = ring
	}

	m.TCPTimeout = streamTimeout
	m.ProbeInterval = g.timing.Probe
	m.ProbeTimeout = g.timing.Probe / 2
	m.GossipInterval = min(m.GossipInterval, g.timing.Probe)
	if g.config.Quiet {
		m.GossipInterval = min(memberlist.DefaultWANConfig().GossipInterval, g.timing.Probe)
		m.ProbeInterval *= 2
	}
	m.GossipToTheDeadTime = 30 * g.timing.Probe
	m.EnableCompression = false // LZW costs more CPU than the few bytes are worth

	bind, number, err := g.resolveBind()
	if err != nil {
		return nil, err
	}
	if g.port, err = openPort(g.config.Net, bind, number, logger); err != nil {
		return nil, fmt.Errorf("bind gossip port %s: %w", g.config.Bind, err)
	}
	m.Transport = g.port
	m.BindAddr = bind
	m.BindPort = g.port.number
	m.AdvertisePort = m.BindPort
	if err := g.advertise(m, bind); err != nil {
		return nil, errors.Join(err, g.port.abandon())
	}

	s := serf.DefaultConfig()
	s.NodeName = g.serfName
	s.Tags = g.sentTags
	s.MemberlistConfig = m
	s.EventCh = g.events
	s.Merge = mergeDelegate{g}
	s.Logger, s.LogOutput = logger, nil
	s.ReconnectInterval = g.timing.RejoinAfterFailure
	s.ReconnectTimeout = 10 * time.Minute
	s.TombstoneTimeout = time.Hour
	s.BroadcastTimeout = 2 * time.Second
	s.LeavePropagateDelay = min(300*time.Millisecond, g.timing.Probe)
	s.EnableNameConflictResolution = false // names are unique
	s.DisableCoordinates = true
	s.EventBuffer, s.QueryBuffer = 8, 8 // unused, and both buffers are sent with every push/pull
	return s, nil
}

// resolveBind returns the bind address as an IP, which is also the one to advertise by default.
func (g *Pool) resolveBind() (ip string, port int, err error) {
	host, service, err := net.SplitHostPort(g.config.Bind)
	if err != nil {
		return "", 0, fmt.Errorf("gossip address %q: %w", g.config.Bind, err)
	}
	if port, err = strconv.Atoi(service); err != nil || port < 0 || port > 65535 {
		return "", 0, fmt.Errorf("gossip address %q: invalid port", g.config.Bind)
	}
	if host == "" {
		host = "0.0.0.0"
	}
	ip, err = g.resolveOne(host)
	return ip, port, err
}

// advertise sets the advertised IP: --advertise if given, otherwise the bound address. If no security is
// configured, this node and all its peers must use loopback addresses.
func (g *Pool) advertise(m *memberlist.Config, bind string) (err error) {
	if g.config.Advertise != "" {
		if m.AdvertiseAddr, err = g.resolveOne(g.config.Advertise); err != nil {
			return err
		}
	} else if net.ParseIP(bind).IsUnspecified() {
		return fmt.Errorf("gossip is bound to %s; set --advertise to an address that the other sidecars can reach",
			bind)
	}
	ip, _, err := g.port.FinalAdvertiseAddr(m.AdvertiseAddr, m.AdvertisePort)
	if err != nil {
		return fmt.Errorf("--advertise %s: %w", g.config.Advertise, err)
	}
	if m.Keyring != nil || g.config.AllowPlaintext {
		return nil
	}
	if !ip.IsLoopback() {
		return fmt.Errorf("gossip on %s would be unauthenticated; set --join-token-file, --gossip-key-file, "+
			"--peer-cert with --peer-key and --peer-ca, or --insecure-peers", ip)
	}
	m.CIDRsAllowed, err = memberlist.ParseCIDRs([]string{"127.0.0.0/8", "::1/128"})
	return err
}

// resolveOne resolves host to one IP. It prefers IPv4, which peers are more likely to be able to reach.
func (g *Pool) resolveOne(host string) (string, error) {
	if net.ParseIP(host) != nil {
		return host, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), dns.LookupTimeout)
	defer cancel()
	found, err := g.config.Net.LookupHost(ctx, host)
	if err == nil && len(found) == 0 {
		err = errors.New("no addresses found")
	}
	if err != nil {
		return "", fmt.Errorf("resolve %s: %w", host, err)
	}
	for _, ip := range found {
		if parsed := net.ParseIP(ip); parsed != nil && parsed.To4() != nil {
			return ip, nil
		}
	}
	return found[0], nil
}

// readEvents consumes serf's events promptly, because serf holds its lock while sending them.
func (g *Pool) readEvents() {
	for {
		select {
		case <-g.events:
			select {
			case g.viewStale <- struct{}{}:
			default:
			}
		case <-g.stop:
			return
		}
	}
}

// updateViewLoop publishes a new view after each change.
func (g *Pool) updateViewLoop() {
	for {
		select {
		case <-g.viewStale:
		case <-g.stop:
			return
		}
		select {
		// Views cost more in larger clusters.
		case <-time.After(g.timing.Coalesce * time.Duration(1+len(g.Members())/10)):
		case <-g.stop:
			return
		}
		select {
		case <-g.viewStale:
		default:
		}
		g.updateView()
	}
}

// updateView updates the view from serf's list.
func (g *Pool) updateView() {
	old := g.view.Load()
	best := map[string]Member{}
	for _, m := range g.serf.Members() {
		member, ok := g.convertMember(m)
		if !ok || g.isOtherCluster(member.Tags) {
			continue
		}
		g.checkDuplicate(member)
		if other, found := best[member.ID]; !found || g.preferred(member, other) {
			best[member.ID] = member
		}
	}
	now := time.Now()
	next := &memberView{changed: make(chan struct{})}
	for _, id := range slices.Sorted(maps.Keys(best)) {
		member := best[id]
		member.Since = now
		if before, found := old.find(id); found && before.Name == member.Name && before.State == member.State {
			member.Since = before.Since
		}
		next.members = append(next.members, member)
	}
	if slices.EqualFunc(old.members, next.members, sameMember) {
		return
	}
	g.view.Store(next)
	close(old.changed)
}

func sameMember(a, b Member) bool {
	sameAddresses := a.GossipAddr == b.GossipAddr && a.PeerAddr == b.PeerAddr
	return a.Name == b.Name && a.State == b.State && sameAddresses && maps.Equal(a.Tags, b.Tags)
}

// checkDuplicate logs an error if m is a newer process that uses our node ID.
func (g *Pool) checkDuplicate(m Member) {
	if m.ID != g.nodeID || m.Name == g.serfName || !m.Alive() || g.warnedDuplicates[m.Name] {
		return
	}
	_, ours, _ := splitName(g.serfName)
	if _, theirs, _ := splitName(m.Name); theirs > ours {
		g.warnedDuplicates[m.Name] = true
		g.log.Error("another process has this sidecar's node ID", "node", m.ID, "gossip", m.GossipAddr,
			"hint", "the data directory was copied or is shared; stop one of the two sidecars")
	}
}

// convertMember converts a serf member. It returns false if the member is not a sidecar.
func (g *Pool) convertMember(m serf.Member) (Member, bool) {
	id, _, ok := splitName(m.Name)
	if !ok {
		return Member{}, false
	}
	member := Member{
		ID: id, Name: m.Name, Tags: m.Tags, PeerAddr: m.Tags[TagPeer],
		GossipAddr: net.JoinHostPort(m.Addr.String(), strconv.Itoa(int(m.Port))),
	}
	switch m.Status {
	case serf.StatusAlive:
		member.State = Alive
		if m.Tags[TagLeaving] != "" {
			member.State = Leaving
		}
	case serf.StatusLeaving:
		member.State = Leaving
	case serf.StatusLeft:
		member.State = Left
	default:
		member.State = Failed
	}
	return member, true
}

// preferred reports whether a should be used instead of b, where both have the same node ID.
func (g *Pool) preferred(a, b Member) bool {
	if a.Name == g.serfName || b.Name == g.serfName {
		return a.Name == g.serfName
	}
	if a.Alive() != b.Alive() {
		return a.Alive()
	}
	_, bootA, _ := splitName(a.Name)
	_, bootB, _ := splitName(b.Name)
	return bootA > bootB
}

// Members returns all members, including this node, ordered by ID. The caller must not modify the slice or its maps.
func (g *Pool) Members() []Member { return g.view.Load().members }

// Member returns the member with this node id, whether or not it is alive.
func (g *Pool) Member(node string) (Member, bool) { return g.view.Load().find(node) }

// Changed returns a channel that is closed when the member list changes. Call it before Members.
func (g *Pool) Changed() <-chan struct{} { return g.view.Load().changed }

// Resolve returns the peer address of node, whether or not it is alive.
func (g *Pool) Resolve(node string) (peerAddr string, known bool) {
	m, known := g.view.Load().find(node)
	return m.PeerAddr, known && m.PeerAddr != ""
}

// NumNodes returns the number of members that serf knows. Unlike Members, it does not wait for changes to be batched.
func (g *Pool) NumNodes() int { return g.serf.NumNodes() }

// Addr returns this node's gossip address.
func (g *Pool) Addr() string {
	local := g.serf.LocalMember()
	return net.JoinHostPort(local.Addr.String(), strconv.Itoa(int(local.Port)))
}

// SetTags replaces the dynamic tags. It blocks until they have been sent to another member, if there is one, or until
// gossip is closed. After an error the tags propagate through a Sync, unless they were too large.
func (g *Pool) SetTags(tags map[string]string) error {
	g.tagsMu.Lock()
	defer g.tagsMu.Unlock()
	all := g.allTags(tags)
	if maps.Equal(all, g.sentTags) || g.closed() {
		return nil
	}
	g.noteIdentity(tags)
	g.sentTags = nil // until these are known to be sent, treat any tags as a change
	result := make(chan error, 1)
	go func() { result <- g.broadcastTags(all) }()
	select {
	case err := <-result:
		if err != nil {
			// A broadcast that memberlist has dropped ends in a timeout.
			g.Sync()
			return fmt.Errorf("set gossip tags: %w", err)
		}
	case <-g.stop:
		return nil
	}
	g.sentTags = all
	return nil
}

// broadcastTags calls serf's SetTags until the local member has the tags or serf has stopped: memberlist drops an update
// that races with refuting a suspicion (UpdateNode). Each call blocks for up to BroadcastTimeout, even after memberlist
// is shut down.
func (g *Pool) broadcastTags(tags map[string]string) error {
	for {
		err := g.serf.SetTags(tags)
		tooLarge := err != nil && encodedSize(tags) > memberlist.MetaMaxSize
		if tooLarge || g.serf.State() != serf.SerfAlive || maps.Equal(g.serf.LocalMember().Tags, tags) {
			return err
		}
		time.Sleep(time.Millisecond)
	}
}

func (g *Pool) closed() bool {
	select {
	case <-g.stop:
		return true
	default:
		return false
	}
}

func (g *Pool) allTags(tags map[string]string) map[string]string {
	all := map[string]string{}
	for _, set := range []map[string]string{g.config.StaticTags, tags} {
		for tag, value := range set {
			if value != "" {
				all[tag] = value
			}
		}
	}
	for _, optional := range []string{TagPod, TagSeeds, TagScope} {
		if encodedSize(all) > memberlist.MetaMaxSize {
			delete(all, optional)
		}
	}
	return all
}

// encodedSize returns an upper bound on the size of tags in serf's encoding: a magic byte and a MessagePack map.
func encodedSize(tags map[string]string) int {
	size := 1 + 3
	for tag, value := range tags {
		size += 1 + len(tag) + 3 + len(value)
	}
	return size
}

func (g *Pool) noteIdentity(tags map[string]string) {
	g.identity.Store(&identity{clusterID: tags[TagClusterID], namespace: namespaceOf(tags)})
	select { // the result of isOtherCluster may have changed
	case g.viewStale <- struct{}{}:
	default:
	}
}

// isOtherCluster reports whether tags carry a cluster ID that differs from ours.
func (g *Pool) isOtherCluster(tags map[string]string) bool {
	ours, theirs := g.identity.Load().clusterID, tags[TagClusterID]
	return ours != "" && theirs != "" && ours != theirs
}

// Leave announces a graceful exit to all members. The port stays open until Close.
func (g *Pool) Leave() error {
	if err := g.serf.Leave(); err != nil {
		return fmt.Errorf("leave gossip: %w", err)
	}
	return nil
}

// Close shuts gossip down. Unless Leave was called first, the other members see a failure.
func (g *Pool) Close() (err error) {
	g.closeOnce.Do(func() {
		g.port.cancel()
		err = g.serf.Shutdown()
		close(g.stop)
		g.workers.Wait()
		g.saveAddresses()
	})
	return err
}
