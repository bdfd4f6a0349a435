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

// The tags that a sidecar tells the others through gossip. All of them together, with their names, take at most 512
// bytes (memberlist's MetaMaxSize).
const (
	tagPeer          = "peer"     // host:port of the peer port
	tagZone          = "zone"     // --zone
	tagMachine       = "machine"  // --machine
	tagRevision      = "revision" // --revision
	tagSpot          = "spot"     // 1: --spot
	tagVersion       = "version"  // of the program
	tagLevel         = "level"    // see Node.Level
	tagExpect        = "expect"   // --bootstrap-expect
	tagClusterID     = "cluster"  // the cluster's UUID, once known
	tagRole          = "role"     // voter, standby or forwarder
	tagRequestedRole = "wish"     // --role: client or anchor
	tagUpstream      = "upstream" // see Node.Serves
	tagUpstreamHash  = "uphash"   // of the whole id, of which tagUpstream has the start
	tagLeaving       = "leaving"  // 1: it wants to be taken out of raft's configuration
)

// gossipState is how gossip sees a member.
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

// gossipMember is one sidecar as gossip knows it.
type gossipMember struct {
	ID         string // node id
	Name       string // serf's: the node id and when the process was started
	GossipAddr string
	PeerAddr   string
	State      gossipState
	Since      time.Time // when we learnt of State
	Tags       map[string]string
}

// alive says that the process runs, whether or not it is about to leave.
func (m gossipMember) alive() bool { return m.State == gossipAlive || m.State == gossipLeaving }

// started is when the process was started, by its own clock, in microseconds; 0: not known.
func (m gossipMember) started() int64 {
	_, boot, _ := splitName(m.Name)
	return boot
}

// gossipView is one state of the list. It never changes once published.
type gossipView struct {
	members []gossipMember // ordered by ID
	changed chan struct{}  // closed when there is a newer one
}

func (v *gossipView) find(id string) (gossipMember, bool) {
	i, found := slices.BinarySearchFunc(v.members, id, func(m gossipMember, id string) int { return cmp.Compare(m.ID, id) })
	if !found {
		return gossipMember{}, false
	}
	return v.members[i], true
}

// gossip keeps the list of the sidecars of one cluster, through serf.
//
// In serf a sidecar's name is its node id and the time of its start. With the node id alone, serf would refuse a sidecar
// that came back with another address until the old one was declared dead (hashicorp/serf#167), and a restart would have to
// outbid messages about the old process. Of several names of one node id the newest that is alive counts.
//
// Goroutines: drain (serf's events), watch (publishes views), join, rekey; they end with close. The rest are serf's.
type gossip struct {
	node, name string
	log        *slog.Logger
	cluster    ClusterConfig
	timing     gossipTiming
	hooks      gossipHooks

	serf        *serf.Serf
	transport   *gossipTransport
	view        atomic.Pointer[gossipView]
	clusterID   atomic.Pointer[string] // of ourselves; "" while unknown
	brokenConns atomic.Uint64          // connections that timed out or were closed early
	rejections  atomic.Uint64          // refusals, see refuse
	joinError   atomic.Pointer[string] // why the last attempt to join failed

	tagsMu     sync.Mutex
	staticTags map[string]string // of the configuration
	sentTags   map[string]string

	warned  map[string]bool // by watch: duplicates
	events  chan serf.Event
	dirty   chan struct{}
	stop    chan struct{}
	workers sync.WaitGroup
	closing sync.Once
}

// gossipTiming is how often to do things. Tests are in a hurry.
type gossipTiming struct {
	minJoinRetry, maxJoinRetry time.Duration // between attempts while no other sidecar is known, doubling
	rejoin, rejoinAfterFailure time.Duration // later: between looks at --join; when a member is missing
	coalesce                   time.Duration // how long changes are gathered before a view is published
	probe                      time.Duration // serf's: each probes one member, which fails after three or four unanswered
	keyReload                  time.Duration // between checks for changed keys
}

var defaultGossipTiming = gossipTiming{
	minJoinRetry: 250 * time.Millisecond, maxJoinRetry: 5 * time.Second, rejoin: 30 * time.Second, rejoinAfterFailure: 10 * time.Second,
	coalesce: 5 * time.Millisecond, probe: time.Second, keyReload: 10 * time.Second,
}

// gossipHooks connect gossip with the rest. All are optional.
type gossipHooks struct {
	lookup           func(ctx context.Context, host string) ([]string, error) // the resolver, if not the system's
	loadAddresses    func() []string                                          // gossip addresses saved by an earlier process
	saveAddresses    func(addresses []string)                                 // saves them, at most rememberAddresses
	onReject         func()                                                   // a node without the key or of another cluster was refused
	splitClusterHint string                                                   // what to do about a second cluster of our name
}

const (
	maxSavedAddresses  = 32 // gossip addresses kept for the next start
	maxConcurrentJoins = 4
	streamTimeout      = 3 * time.Second // of a full exchange of the list with one member
	defaultGossipPort  = "7946"
)

// openGossip binds the gossip port and looks for the others, forever and in the background. peerAddr is the peer port's
// address as peers see it; tags, which may be nil, gives the initial tags.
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
	for tag, value := range map[string]string{tagZone: c.Zone, tagMachine: c.Machine, tagRevision: c.Revision, tagVersion: c.Version, tagRequestedRole: c.Wish} {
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

// serfConfig also binds the port.
func (g *gossip) serfConfig() (*serf.Config, error) {
	keys := gossipKeys(g.cluster.Security)
	logger := log.New(&gossipLog{g: g}, "", 0)
	m := memberlist.DefaultLANConfig()
	m.Logger, m.LogOutput = logger, nil
	// Packets and streams with another label are dropped before anything else is checked.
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
	if g.cluster.Wish == WishClient { // there may be hundreds, with little to tell: as seldom as over a slow network
		m.GossipInterval = min(memberlist.DefaultWANConfig().GossipInterval, g.timing.probe)
		m.ProbeInterval *= 2
	}
	m.GossipToTheDeadTime = 30 * g.timing.probe
	m.EnableCompression = false // LZW: more work than the few bytes are worth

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
	s.EventBuffer, s.QueryBuffer = 8, 8 // we use neither, and each is sent with every full exchange
	return s, nil
}

// resolveBind returns the address to bind as an IP: memberlist would take a name as "all addresses".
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

// advertise sets the IP that others use: --advertise, else the bound one, or a private one if all are bound. Without any
// security it must be a loopback address, and so must everyone's.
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

// resolveOne prefers IPv4: the other side is more likely to reach that of a name with both.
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

// drainEvents takes serf's events at once: serf holds its lock while it sends them.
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
		case <-time.After(g.timing.coalesce * time.Duration(1+len(g.members())/10)): // the more members, the more a view costs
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

// checkDuplicate looks for a process started after us with our identity.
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

// convertMember translates serf's; false if it is not ours.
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

// preferred says which of two names of a node id counts.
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

// splitName splits a name in serf.
func splitName(name string) (node string, boot int64, ok bool) {
	node, at, found := strings.Cut(name, ".")
	boot, err := strconv.ParseInt(at, 36, 64)
	return node, boot, found && node != "" && err == nil && boot > 0
}

// members returns all, ourselves included, ordered by node id. The slice and its maps are shared: read only.
func (g *gossip) members() []gossipMember { return g.view.Load().members }

// changed is closed when members would differ. Call it before members.
func (g *gossip) changed() <-chan struct{} { return g.view.Load().changed }

// resolve returns a node's peer address, alive or not.
func (g *gossip) resolve(node string) (peerAddr string, known bool) {
	m, known := g.view.Load().find(node)
	return m.PeerAddr, known && m.PeerAddr != ""
}

// addr is our gossip address.
func (g *gossip) addr() string {
	local := g.serf.LocalMember()
	return net.JoinHostPort(local.Addr.String(), strconv.Itoa(int(local.Port)))
}

// setTags replaces the tags that are not from the configuration. It returns when they were sent to some member, if there is
// one, or when gossip is closed; after an error that is not about their size they may still spread later.
func (g *gossip) setTags(tags map[string]string) error {
	g.tagsMu.Lock()
	defer g.tagsMu.Unlock()
	all := g.allTags(tags)
	if maps.Equal(all, g.sentTags) || g.closed() {
		return nil
	}
	g.noteClusterID(tags)
	g.sentTags = nil // until known to be spread, anything is a change
	told := make(chan error, 1)
	go func() { told <- g.serf.SetTags(all) }() // waits for up to BroadcastTimeout, even if memberlist is shut down
	select {
	case err := <-told:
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
	select { // foreign may now give other answers
	case g.dirty <- struct{}{}:
	default:
	}
}

// isOtherCluster says that a member has another cluster's id than ours.
func (g *gossip) isOtherCluster(tags map[string]string) bool {
	ours, theirs := *g.clusterID.Load(), tags[tagClusterID]
	return ours != "" && theirs != "" && ours != theirs
}

// splitClusterHint says what to do about a second cluster of our name.
func (g *gossip) splitClusterHint(theirs string) string {
	if ours := *g.clusterID.Load(); g.cluster.Superseded != nil && (Supersedes(ours, theirs) || Supersedes(theirs, ours)) {
		return "nothing needs doing: one went on when the other was lost, and the sidecars left of that will join by themselves"
	}
	return g.hooks.splitClusterHint
}

// leave tells all members that this is an exit, not a failure. The port stays open until close.
func (g *gossip) leave() error {
	if err := g.serf.Leave(); err != nil {
		return fmt.Errorf("leaving gossip: %w", err)
	}
	return nil
}

// close ends everything; without a leave before, the others have to notice.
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

// gossipMerge keeps members of other clusters out.
type gossipMerge struct{ g *gossip }

// NotifyMerge is asked about each single member heard of, and before that about the list of a full exchange, where one wrong
// entry must not keep out the rest. memberlist holds its lock.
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

// reject counts refusals, and logs the first and then ever fewer.
func (g *gossip) reject(why string) {
	if g.hooks.onReject != nil {
		g.hooks.onReject()
	}
	if n := g.rejections.Add(1); n&(n-1) == 0 {
		g.log.Warn("gossip from a stranger refused", "why", why, "count", n)
	}
}

// gossipLog passes on serf's and memberlist's messages, and finds in them what memberlist tells in no other way.
type gossipLog struct{ g *gossip }

// rejectionPatterns of memberlist: another cluster's label; a wrong key; no key, or a key where we have none; no gossip at all.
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

// warnBroken logs the first broken connection, and then ever fewer.
func (l *gossipLog) warnBroken(message, text string) {
	if n := l.g.brokenConns.Add(1); n&(n-1) == 0 {
		l.g.log.Warn(message, "err", text, "count", n)
	}
}

// shuffleAddresses is random, so that sidecars started together do not all ask the same one.
func shuffleAddresses(addresses []string) []string {
	rand.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })
	return addresses
}
