package replicate

import (
	"fmt"
	"hash/crc32"
	"log/slog"
	"slices"
	"strconv"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// openGossip joins the gossip pool.
func (m *membership) openGossip() (*gossip.Pool, error) {
	n := m.node
	c := m.config.gossipConfig(n.ID(), m.peerAddr(), n.log)
	saved := &savedAddresses{local: n.store.Local(), log: n.log}
	c.Tags, c.SaveAddresses = m.tags(), saved.save
	c.LoadAddresses = func() []string { return append(saved.load(), m.config.KnownPeers...) }
	c.OnReject = func() { n.config.Metrics.PeerRejected(tracing.PeerRejectedGossip) }
	c.SplitHint = m.config.splitHint(n.config.Dir)
	return gossip.Open(c)
}

// gossipConfig returns the gossip configuration that follows from c. peerAddr is the advertised address of the peer
// port.
func (c ClusterConfig) gossipConfig(node, peerAddr string, logger *slog.Logger) gossip.Config {
	tags := map[string]string{
		gossip.TagPeer: peerAddr, gossip.TagZone: c.Zone, gossip.TagMachine: c.Machine, gossip.TagRevision: c.Revision,
		gossip.TagVersion: c.Version, gossip.TagRequestedRole: c.RequestedRole, gossip.TagPod: c.Pod,
		gossip.TagSeeds: c.seedsHash(),
	}
	if c.Level > 0 {
		tags[gossip.TagLevel] = strconv.Itoa(c.Level)
	}
	if c.Spot {
		tags[gossip.TagSpot] = "1"
	}
	if c.ClientACLs {
		tags[gossip.TagClientACLs] = "1"
	}
	if c.BootstrapExpect > 0 {
		tags[gossip.TagExpect] = strconv.Itoa(c.BootstrapExpect)
	}
	s := c.Security
	config := gossip.Config{
		Node: node, Cluster: c.Name, Bind: c.Gossip, Advertise: c.Advertise, Join: c.Join, StaticTags: tags,
		Keyring: s.Keyring, ReadKeyring: s.ReadKeyring, AllowPlaintext: s.CAFile != "" || s.Insecure,
		Quiet: c.RequestedRole == RoleClient, Logger: logger, Net: c.Net,
	}
	if len(s.Keyring) == 0 && s.Token != "" {
		config.Keyring = [][]byte{peer.GossipKey(s.Token)}
	}
	if c.hooks.gossipTiming != nil {
		config.Timing = *c.hooks.gossipTiming
	}
	return config
}

// seedsHash returns the value of gossip.TagSeeds.
func (c ClusterConfig) seedsHash() string {
	if len(c.UpstreamSeeds) == 0 {
		return ""
	}
	seeds := strings.Join(slices.Sorted(slices.Values(c.UpstreamSeeds)), ",")
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(seeds)))
}

// splitHint returns advice for the operator about another cluster that has our name. dir is our data directory.
func (c ClusterConfig) splitHint(dir string) string {
	if c.Superseded != nil {
		return "--auto-recover normally merges the two; if this lasts, 'offset-sidecar status' on each says why"
	}
	return fmt.Sprintf("to join the other cluster (for example, after a recovery), stop this sidecar, "+
		"empty its data directory %s and restart it", dir)
}

// gossipAddressesKey is the local key that holds the peers' gossip addresses, one per line.
const gossipAddressesKey = "gossip-addresses"

// savedAddresses keeps the peers' gossip addresses in the store.
type savedAddresses struct {
	local     *store.Local
	log       *slog.Logger
	lastSaved string // the value last written
}

func (s *savedAddresses) load() []string {
	value, err := s.local.Get(gossipAddressesKey)
	if err != nil {
		s.log.Debug("failed to load saved gossip addresses", "err", err)
	}
	return strings.Fields(string(value))
}

func (s *savedAddresses) save(addresses []string) {
	text := strings.Join(addresses, "\n")
	if text == s.lastSaved {
		return
	}
	if err := s.local.Put(gossipAddressesKey, []byte(text)); err != nil {
		s.log.Debug("failed to save gossip addresses", "err", err)
		return
	}
	s.lastSaved = text
}
