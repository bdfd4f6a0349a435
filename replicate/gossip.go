package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"
)

// Gossip tags. Keys and values together must fit in 512 bytes (memberlist.MetaMaxSize).
const (
	tagPeer          = "peer"     // host:port of the peer port
	tagZone          = "zone"     // --zone
	tagMachine       = "machine"  // --machine
	tagRevision      = "revision" // --revision
	tagSpot          = "spot"     // "1" if --spot is set
	tagVersion       = "version"  // program version
	tagLevel         = "level"    // see Node.Level
	tagExpect        = "expect"   // --bootstrap-expect
	tagClusterID     = "cluster"  // the cluster's UUID, once known
	tagRole          = "role"     // voter, standby or forwarder
	tagRequestedRole = "wish"     // --role: client or anchor
	tagUpstream      = "upstream" // prefix of the upstream cluster ID
	tagUpstreamHash  = "uphash"   // hash of the whole upstream cluster ID; tagUpstream has only a prefix
	tagLeaving       = "leaving"  // "1" if the node asks to be removed from the raft configuration
)

// gossipState is a member's status in gossip.
type gossipState uint8

const (
	gossipAlive gossipState = iota + 1
	gossipLeaving
	gossipLeft
	gossipFailed
)

func (s gossipState) String() string {
	return [...]string{"unknown", "alive", "leaving", "left", "failed"}[s]
}

// gossipMember is a sidecar as seen by gossip.
type gossipMember struct {
	ID         string // node id
	Name       string // serf node name: the node ID and the process start time
	GossipAddr string
	PeerAddr   string
	State      gossipState
	Since      time.Time // when we learned of State
	Tags       map[string]string
}

// alive reports whether the process is running, even if it is about to leave.
func (m gossipMember) alive() bool { return m.State == gossipAlive || m.State == gossipLeaving }

// started returns the process start time by the member's own clock, in Unix microseconds, or 0 if unknown.
func (m gossipMember) started() int64 {
	_, boot, _ := splitName(m.Name)
	return boot
}

// gossipView is an immutable snapshot of the member list.
type gossipView struct {
	members []gossipMember // ordered by ID
	changed chan struct{}  // closed when a newer view is published
}

func (v *gossipView) find(id string) (gossipMember, bool) {
	i, found := slices.BinarySearchFunc(v.members, id, func(m gossipMember, id string) int { return cmp.Compare(m.ID, id) })
	if !found {
		return gossipMember{}, false
	}
	return v.members[i], true
}

// gossip maintains the list of sidecars in a cluster, using serf.
//
// A sidecar's serf name is its node ID plus its start time. With the node ID alone, serf would reject a sidecar that
// restarts on a new address until the old one is declared dead (hashicorp/serf#167), and a restarted process would have
// to refute messages about its predecessor. If a node ID has several names, the newest live one is used.
//
// The goroutines drainEvents, watch, joinLoop and reloadKeysLoop run until close. All others belong to serf.
type gossip struct {
	node, name string
	log        *slog.Logger
	cluster    ClusterConfig
	timing     gossipTiming
	hooks      gossipHooks

	serf        *serf.Serf
	transport   *gossipTransport
	view        atomic.Pointer[gossipView]
	clusterID   atomic.Pointer[string] // our own; "" while unknown
	brokenConns atomic.Uint64          // connections that timed out or were closed early
	rejections  atomic.Uint64          // counted by reject
	joinError   atomic.Pointer[string] // why the last join attempt failed

	tagsMu     sync.Mutex
	staticTags map[string]string // derived from the configuration
	sentTags   map[string]string

	warned  map[string]bool // duplicates already logged; owned by watch
	events  chan serf.Event
	dirty   chan struct{}
	stop    chan struct{}
	workers sync.WaitGroup
	closing sync.Once
}

// gossipTiming holds the gossip intervals. Tests shorten them.
type gossipTiming struct {
	minJoinRetry, maxJoinRetry time.Duration // bounds of the join backoff while no other sidecar is known
	rejoin, rejoinAfterFailure time.Duration // join interval once joined: normally, and while a member has failed
	coalesce                   time.Duration // how long changes are batched before a view is published
	probe                      time.Duration // serf's probe interval; a member fails after three or four missed probes
	keyReload                  time.Duration // interval between checks for new keys
}

var defaultGossipTiming = gossipTiming{
	minJoinRetry: 250 * time.Millisecond, maxJoinRetry: 5 * time.Second, rejoin: 30 * time.Second, rejoinAfterFailure: 10 * time.Second,
	coalesce: 5 * time.Millisecond, probe: time.Second, keyReload: 10 * time.Second,
}

// gossipHooks connects gossip to the rest of the node. All fields are optional.
type gossipHooks struct {
	lookup func(ctx context.Context, host string) ([]string, error) // overrides the system resolver
	// returns the gossip addresses saved by an earlier process
	loadAddresses func() []string
	saveAddresses func(addresses []string) // persists at most maxSavedAddresses of them
	// called when a node with the wrong key or cluster is rejected
	onReject         func()
	splitClusterHint string // advice for when another cluster has our name
}

const (
	maxSavedAddresses  = 32 // gossip addresses saved for the next start
	maxConcurrentJoins = 4
	streamTimeout      = 3 * time.Second // timeout for a push/pull with one member
	defaultGossipPort  = "7946"
)

// openGossip binds the gossip port and keeps looking for peers in the background. peerAddr is the advertised address of
// the peer port. tags, which may be nil, returns the initial tags.
func openGossip(c ClusterConfig, node, peerAddr string, tags func() map[string]string, logger *slog.Logger, hooks gossipHooks) (*gossip, error) {
	timing := defaultGossipTiming
	if c.hooks.gossip != nil {
		timing = *c.hooks.gossip
	}
	return openGossipWith(c, node, peerAddr, tags, logger, timing, hooks)
}

func openGossipWith(c ClusterConfig, node, peerAddr string, tags func() map[string]string, logger *slog.Logger, timing gossipTiming, hooks gossipHooks) (*gossip, error) {
	if node == "" || strings.Contains(node, ".") {
		return nil, fmt.Errorf("node id %q is not one", node)
	}
	g := &gossip{
		node: node, name: node + "." + strconv.FormatInt(time.Now().UnixMicro(), 36),
		log: logger, cluster: c, timing: timing, hooks: hooks,
		staticTags: map[string]string{tagPeer: peerAddr}, warned: map[string]bool{},
		events: make(chan serf.Event, 64), dirty: make(chan struct{}, 1), stop: make(chan struct{}),
	}
	for tag, value := range map[string]string{tagZone: c.Zone, tagMachine: c.Machine, tagRevision: c.Revision, tagVersion: c.Version, tagRequestedRole: c.RequestedRole} {
		if value != "" {
			g.staticTags[tag] = value
		}
	}
	if c.Level > 0 {
		g.staticTags[tagLevel] = strconv.Itoa(c.Level)
	}
	if c.Spot {
		g.staticTags[tagSpot] = "1"
	}
	if c.BootstrapExpect > 0 {
		g.staticTags[tagExpect] = strconv.Itoa(c.BootstrapExpect)
	}
	if g.hooks.lookup == nil {
		g.hooks.lookup = net.DefaultResolver.LookupHost
	}
	var first map[string]string
	if tags != nil {
		first = tags()
	}
	g.sentTags = g.allTags(first)
	g.noteClusterID(first)
	g.view.Store(&gossipView{changed: make(chan struct{})})
	config, err := g.serfConfig()
	if err != nil {
		return nil, err
	}
	g.workers.Go(g.drainEvents)
	if g.serf, err = serf.Create(config); err != nil {
		close(g.stop)
		return nil, errors.Join(fmt.Errorf("starting gossip: %w", err), g.transport.Shutdown())
	}
	g.publish()
	g.workers.Go(g.watch)
	g.workers.Go(g.joinLoop)
	if c.Security.ReadKeyring != nil {
		g.workers.Go(func() { g.reloadKeysLoop(config.MemberlistConfig.Keyring) })
	}
	return g, nil
}

// serfConfig binds the gossip port and returns the serf configuration.
func (g *gossip) serfConfig() (*serf.Config, error) {
	keys := gossipKeys(g.cluster.Security)
	if err := validateKeys(keys); err != nil {
		return nil, err
	}
	logger := log.New(&gossipLog{g: g}, "", 0)
	m := memberlist.DefaultLANConfig()
	m.Logger, m.LogOutput = logger, nil
	// memberlist drops packets and streams with a different label before any other check.
	m.Label = g.cluster.Name
	if len(m.Label) > memberlist.LabelMaxSize {
		return nil, fmt.Errorf("the cluster's name is longer than %d bytes", memberlist.LabelMaxSize)
	}
	if len(keys) > 0 {
		ring, err := memberlist.NewKeyring(keys, keys[0])
		if err != nil {
			return nil, fmt.Errorf("gossip key: %w", err)
		}
		m.Keyring = ring
	}
	m.TCPTimeout = streamTimeout
	m.ProbeInterval = g.timing.probe
	m.ProbeTimeout = g.timing.probe / 2
	m.GossipInterval = min(m.GossipInterval, g.timing.probe)
	if g.cluster.RequestedRole == RoleClient { // There may be hundreds of clients with little to report, so use WAN intervals.
		m.GossipInterval = min(memberlist.DefaultWANConfig().GossipInterval, g.timing.probe)
		m.ProbeInterval *= 2
	}
	m.GossipToTheDeadTime = 30 * g.timing.probe
	m.EnableCompression = false // LZW costs more CPU than the few bytes are worth

	bind, port, err := g.resolveBind()
	if err != nil {
		return nil, err
	}
	if g.transport, err = openGossipTransport(bind, port, logger); err != nil {
		return nil, fmt.Errorf("binding the gossip port %s: %w", g.cluster.Gossip, err)
	}
	m.Transport, m.BindAddr = g.transport, bind
	m.BindPort = g.transport.GetAutoBindPort()
	m.AdvertisePort = m.BindPort
	if err := g.advertise(m, bind); err != nil {
		return nil, errors.Join(err, g.transport.Shutdown())
	}

	s := serf.DefaultConfig()
	s.NodeName, s.Tags, s.MemberlistConfig = g.name, g.sentTags, m
	s.EventCh = g.events
	s.Merge = gossipMerge{g}
	s.Logger, s.LogOutput = logger, nil
	s.ReconnectInterval = g.timing.rejoinAfterFailure
	s.ReconnectTimeout = 10 * time.Minute
	s.TombstoneTimeout = time.Hour
	s.BroadcastTimeout = 2 * time.Second
	s.LeavePropagateDelay = min(300*time.Millisecond, g.timing.probe)
	s.EnableNameConflictResolution = false // names are unique
	s.DisableCoordinates = true
	s.EventBuffer, s.QueryBuffer = 8, 8 // unused, and both buffers are sent with every push/pull
	return s, nil
}

// resolveBind returns the bind address as an IP, because memberlist would treat a host name as "all addresses".
func (g *gossip) resolveBind() (ip string, port int, err error) {
	host, service, err := net.SplitHostPort(g.cluster.Gossip)
	if err != nil {
		return "", 0, fmt.Errorf("gossip address %q: %w", g.cluster.Gossip, err)
	}
	if port, err = strconv.Atoi(service); err != nil || port < 0 || port > 65535 {
		return "", 0, fmt.Errorf("gossip address %q: no such port", g.cluster.Gossip)
	}
	if host == "" {
		host = "0.0.0.0"
	}
	ip, err = g.resolveOne(host)
	return ip, port, err
}

// advertise sets the advertised IP: --advertise if given, otherwise the bound address, or a private address when bound
// to all. If no security is configured, this node and all its peers must use loopback addresses.
func (g *gossip) advertise(m *memberlist.Config, bind string) (err error) {
	if g.cluster.Advertise != "" {
		if m.AdvertiseAddr, err = g.resolveOne(g.cluster.Advertise); err != nil {
			return err
		}
	} else if ip := net.ParseIP(bind); ip.IsUnspecified() && ip.To4() == nil {
		return fmt.Errorf("gossip is bound to %s: set --advertise to the address for the others", bind)
	}
	ip, _, err := g.transport.FinalAdvertiseAddr(m.AdvertiseAddr, m.AdvertisePort)
	if err != nil {
		return fmt.Errorf("finding the address to advertise (--advertise sets it): %w", err)
	}
	s := g.cluster.Security
	if m.Keyring != nil || s.CAFile != "" || s.Insecure {
		return nil
	}
	if !ip.IsLoopback() {
		return fmt.Errorf("gossip on %s is open to everybody: give a gossip key, certificates or a join token, or allow insecure peers", ip)
	}
	m.CIDRsAllowed, err = memberlist.ParseCIDRs([]string{"127.0.0.0/8", "::1/128"})
	return err
}

// resolveOne resolves host to one IP. It prefers IPv4, which peers are more likely to be able to reach.
func (g *gossip) resolveOne(host string) (string, error) {
	if net.ParseIP(host) != nil {
		return host, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), streamTimeout)
	defer cancel()
	found, err := g.hooks.lookup(ctx, host)
	if err == nil && len(found) == 0 {
		err = errors.New("no address")
	}
	if err != nil {
		return "", fmt.Errorf("resolving %s: %w", host, err)
	}
	for _, ip := range found {
		if parsed := net.ParseIP(ip); parsed != nil && parsed.To4() != nil {
			return ip, nil
		}
	}
	return found[0], nil
}

// drainEvents consumes serf's events promptly, because serf holds its lock while sending them.
func (g *gossip) drainEvents() {
	for {
		select {
		case <-g.events:
			select {
			case g.dirty <- struct{}{}:
			default:
			}
		case <-g.stop:
			return
		}
	}
}

// watch publishes a new view after each change.
func (g *gossip) watch() {
	for {
		select {
		case <-g.dirty:
		case <-g.stop:
			return
		}
		select {
		case <-time.After(g.timing.coalesce * time.Duration(1+len(g.members())/10)): // views cost more in larger clusters
		case <-g.stop:
			return
		}
		select {
		case <-g.dirty:
		default:
		}
		g.publish()
	}
}

// publish updates the view from serf's list.
func (g *gossip) publish() {
	old := g.view.Load()
	best := map[string]gossipMember{}
	for _, m := range g.serf.Members() {
		member, ok := g.convertMember(m)
		if !ok || g.isOtherCluster(member.Tags) {
			continue
		}
		g.checkDuplicate(member)
		if other, there := best[member.ID]; !there || g.preferred(member, other) {
			best[member.ID] = member
		}
	}
	now := time.Now()
	next := &gossipView{changed: make(chan struct{})}
	for _, id := range slices.Sorted(maps.Keys(best)) {
		member := best[id]
		member.Since = now
		if before, there := old.find(id); there && before.Name == member.Name && before.State == member.State {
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

func sameMember(a, b gossipMember) bool {
	return a.Name == b.Name && a.State == b.State && a.GossipAddr == b.GossipAddr && a.PeerAddr == b.PeerAddr && maps.Equal(a.Tags, b.Tags)
}

// checkDuplicate logs an error if m is a newer process that uses our node ID.
func (g *gossip) checkDuplicate(m gossipMember) {
	if m.ID != g.node || m.Name == g.name || !m.alive() || g.warned[m.Name] {
		return
	}
	_, ours, _ := splitName(g.name)
	if _, theirs, _ := splitName(m.Name); theirs > ours {
		g.warned[m.Name] = true
		g.log.Error("another process uses this sidecar's identity: its data directory was copied, or is used twice; stop one of them", "node", m.ID, "gossip", m.GossipAddr)
	}
}

// convertMember converts a serf member. It returns false if the member is not a sidecar.
func (g *gossip) convertMember(m serf.Member) (gossipMember, bool) {
	id, _, ok := splitName(m.Name)
	if !ok {
		return gossipMember{}, false
	}
	member := gossipMember{
		ID: id, Name: m.Name, Tags: m.Tags, PeerAddr: m.Tags[tagPeer],
		GossipAddr: net.JoinHostPort(m.Addr.String(), strconv.Itoa(int(m.Port))),
	}
	switch m.Status {
	case serf.StatusAlive:
		member.State = gossipAlive
		if m.Tags[tagLeaving] != "" {
			member.State = gossipLeaving
		}
	case serf.StatusLeaving:
		member.State = gossipLeaving
	case serf.StatusLeft:
		member.State = gossipLeft
	default:
		member.State = gossipFailed
	}
	return member, true
}

// preferred reports whether a should be used instead of b, where both have the same node ID.
func (g *gossip) preferred(a, b gossipMember) bool {
	if a.Name == g.name || b.Name == g.name {
		return a.Name == g.name
	}
	if a.alive() != b.alive() {
		return a.alive()
	}
	_, bootA, _ := splitName(a.Name)
	_, bootB, _ := splitName(b.Name)
	return bootA > bootB
}

// splitName splits a serf node name into the node ID and the process start time.
func splitName(name string) (node string, boot int64, ok bool) {
	node, at, found := strings.Cut(name, ".")
	boot, err := strconv.ParseInt(at, 36, 64)
	return node, boot, found && node != "" && err == nil && boot > 0
}

// members returns all members, including this node, ordered by ID. The caller must not modify the slice or its maps.
func (g *gossip) members() []gossipMember { return g.view.Load().members }

// changed returns a channel that is closed when the member list changes. Call it before members.
func (g *gossip) changed() <-chan struct{} { return g.view.Load().changed }

// resolve returns the peer address of node, whether or not it is alive.
func (g *gossip) resolve(node string) (peerAddr string, known bool) {
	m, known := g.view.Load().find(node)
	return m.PeerAddr, known && m.PeerAddr != ""
}

// addr returns this node's gossip address.
func (g *gossip) addr() string {
	local := g.serf.LocalMember()
	return net.JoinHostPort(local.Addr.String(), strconv.Itoa(int(local.Port)))
}

// setTags replaces the dynamic tags. It blocks until they have been sent to another member, if there is one, or until
// gossip is closed. After an error the tags may still propagate, unless they were too large.
func (g *gossip) setTags(tags map[string]string) error {
	g.tagsMu.Lock()
	defer g.tagsMu.Unlock()
	all := g.allTags(tags)
	if maps.Equal(all, g.sentTags) || g.closed() {
		return nil
	}
	g.noteClusterID(tags)
	g.sentTags = nil // until these are known to be sent, treat any tags as a change
	result := make(chan error, 1)
	go func() { result <- g.serf.SetTags(all) }() // blocks for up to BroadcastTimeout, even after memberlist is shut down
	select {
	case err := <-result:
		if err != nil {
			return fmt.Errorf("setting gossip tags: %w", err)
		}
	case <-g.stop:
		return nil
	}
	g.sentTags = all
	return nil
}

func (g *gossip) closed() bool {
	select {
	case <-g.stop:
		return true
	default:
		return false
	}
}

func (g *gossip) allTags(tags map[string]string) map[string]string {
	all := maps.Clone(g.staticTags)
	for tag, value := range tags {
		if value != "" {
			all[tag] = value
		}
	}
	return all
}

func (g *gossip) noteClusterID(tags map[string]string) {
	id := tags[tagClusterID]
	g.clusterID.Store(&id)
	select { // the result of isOtherCluster may have changed
	case g.dirty <- struct{}{}:
	default:
	}
}

// isOtherCluster reports whether tags carry a cluster ID that differs from ours.
func (g *gossip) isOtherCluster(tags map[string]string) bool {
	ours, theirs := *g.clusterID.Load(), tags[tagClusterID]
	return ours != "" && theirs != "" && ours != theirs
}

// splitClusterHint returns advice for the operator about another cluster that has our name.
func (g *gossip) splitClusterHint(theirs string) string {
	if ours := *g.clusterID.Load(); g.cluster.Superseded != nil && (Supersedes(ours, theirs) || Supersedes(theirs, ours)) {
		return "nothing needs doing: one went on when the other was lost, and the sidecars left of that will join by themselves"
	}
	return g.hooks.splitClusterHint
}

// leave announces a graceful exit to all members. The port stays open until close.
func (g *gossip) leave() error {
	if err := g.serf.Leave(); err != nil {
		return fmt.Errorf("leaving gossip: %w", err)
	}
	return nil
}

// close shuts gossip down. Unless leave was called first, the other members see a failure.
func (g *gossip) close() (err error) {
	g.closing.Do(func() {
		g.transport.cancel()
		err = g.serf.Shutdown()
		close(g.stop)
		g.workers.Wait()
		g.saveAddresses()
	})
	return err
}

// gossipMerge is a serf.MergeDelegate that rejects members of other clusters.
type gossipMerge struct{ g *gossip }

// NotifyMerge is called once with the whole list of a push/pull, and then for each member. Only single members are
// checked, so that one bad entry does not reject the rest. memberlist holds its lock during the call.
func (m gossipMerge) NotifyMerge(members []*serf.Member) error {
	if len(members) != 1 {
		return nil
	}
	member := members[0]
	if _, _, ok := splitName(member.Name); !ok {
		m.g.reject(fmt.Sprintf("%q is no sidecar", member.Name))
		return errors.New("no sidecar")
	}
	if m.g.isOtherCluster(member.Tags) {
		m.g.reject(fmt.Sprintf("%s at %s has another cluster id, %s: two clusters of the same name; %s", member.Name, member.Tags[tagPeer], member.Tags[tagClusterID], m.g.splitClusterHint(member.Tags[tagClusterID])))
		return errors.New("another cluster id")
	}
	return nil
}

// reject counts a rejected peer. It logs when the count is a power of two.
func (g *gossip) reject(why string) {
	if g.hooks.onReject != nil {
		g.hooks.onReject()
	}
	if n := g.rejections.Add(1); n&(n-1) == 0 {
		g.log.Warn("gossip from a stranger refused", "why", why, "count", n)
	}
}

// gossipLog forwards the log output of serf and memberlist. It also scans it for rejected peers, which memberlist
// reports in no other way.
type gossipLog struct{ g *gossip }

// rejectionPatterns match memberlist's errors for a different cluster label, a wrong, missing or unexpected key, and
// traffic that is not gossip.
var rejectionPatterns = []string{
	"unacceptable label", "Decrypt packet failed", "failed to receive: ", "stream label header", "double packet label", "not supported",
}

// Network errors, which memberlist logs with the same prefixes as refusals. They say nothing about who the sender is.
var (
	timeoutPatterns    = []string{"i/o timeout", "connection timed out"}
	disconnectPatterns = []string{"EOF", "connection reset", "broken pipe", "use of closed network connection"}
)

func (l *gossipLog) Write(line []byte) (int, error) {
	text := strings.TrimSpace(string(line))
	has := func(parts []string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
	}
	switch {
	case !strings.HasPrefix(text, "[ERR]") || !has(rejectionPatterns):
	case has(timeoutPatterns):
		l.warnBroken("gossip connection timed out", text)
	case has(disconnectPatterns):
		l.warnBroken("gossip connection closed before its message was complete", text)
	default:
		l.g.reject(text)
	}
	l.g.log.Debug("gossip: " + text)
	return len(line), nil
}

// warnBroken counts a broken connection. It logs when the count is a power of two.
func (l *gossipLog) warnBroken(message, text string) {
	if n := l.g.brokenConns.Add(1); n&(n-1) == 0 {
		l.g.log.Warn(message, "err", text, "count", n)
	}
}

// shuffleAddresses shuffles addresses in place, so that sidecars started together do not all join through the same one.
func shuffleAddresses(addresses []string) []string {
	rand.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })
	return addresses
}
