package replicate

import (
	"net"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
)

// Acks selects the replicas that must store an entry before the client gets a response (--commit-acks).
type Acks uint8

const (
	// AcksAll waits for a majority of the voters and for every in-sync replica.
	AcksAll Acks = iota
	// AcksQuorum waits for a majority of the voters.
	AcksQuorum
)

// ClusterConfig configures peer discovery and cluster membership.
type ClusterConfig struct {
	Name         string // cluster name, checked before anything else is exchanged
	Gossip, Peer string // host:port to bind; port 0 picks a free port
	Advertise    string // host advertised to peers; defaults to the bound address
	// Join lists the gossip addresses (host:port) of other sidecars. A DNS name expands to all of its addresses.
	Join []string
	// BootstrapExpect is the number of sidecars without state that must find each other before one of them bootstraps
	// the cluster. Zero disables bootstrapping by count.
	BootstrapExpect int
	// Arbitrated means that the caller decides when to create a cluster, and then calls Node.Bootstrap.
	Arbitrated bool
	// KnownPeers lists more gossip addresses to try while no other sidecar is known.
	KnownPeers []string
	MaxVoters  int // 3 or 5
	// Superseded, if set, reports whether the stored cluster with the given ID has been superseded. If so,
	// Open returns ErrSuperseded, so that a lost majority that comes back cannot elect a leader.
	Superseded func(clusterID string) bool
	// Voters are spread across values of Zone and Machine. Version is shown in the member list.
	Zone, Machine, Version string
	Security               Security
	// Scope distinguishes clusters with the same Name in the upstream cluster. See Node.Scope.
	Scope string
	// Pod is the name of the Kubernetes pod, if known. It is shown in the member list.
	Pod string
	// UpstreamSeeds is the value of --upstream. Peers only learn whether theirs is the same.
	UpstreamSeeds []string
	// Upstream, if set, lets a leader that cannot reach the upstream cluster transfer leadership to a voter that can.
	Upstream Upstream
	// Level is the feature level. It increases with each version that adds a coordinator feature which older versions
	// cannot serve.
	Level int
	// RequestedRole is the value of --role, or "" to let the leader decide.
	RequestedRole string
	// Revision identifies the deployment revision. During a rollout, sidecars of the newest revision are preferred as
	// voters.
	Revision string
	// Spot marks a machine that can be reclaimed at any time. Other nodes are preferred as voters.
	Spot bool
	// ClientACLs is true with --client-acls upstream. It is shown in the member list.
	ClientACLs bool
	// Forwarded takes ownership of an incoming connection that carries requests forwarded by the node with ID from.
	Forwarded func(conn net.Conn, from string)
	// Net carries gossip and the peer port.
	Net hostnet.Host

	hooks testHooks
}

// PortError is returned by Open if the peer port or the gossip port cannot be opened.
type PortError struct {
	Flag string // "--peer" or "--gossip"
	Addr string // the value of Flag
	Err  error
}

func (e *PortError) Error() string { return e.Flag + " " + e.Addr + ": " + e.Err.Error() }
func (e *PortError) Unwrap() error { return e.Err }

// testHooks lets tests inject faults and lengthen timeouts. It is zero in production.
type testHooks struct {
	wrapTransport func(raft.Transport) raft.Transport // wraps the raft transport
	wrapLogStore  func(raft.LogStore) raft.LogStore   // wraps the raft log
	gossipTiming  *gossip.Timing
	closeDeadline chan time.Time                                  // replaces the timer of closeTimeout
	diskSpace     func(dir string) (free, total int64, err error) // reports disk space

	transferWait time.Duration // overrides the transferWait constant
	peerStopWait time.Duration // overrides how long WaitForPeerShutdown waits without an active sidecar
}

// Security configures authentication for gossip and the peer port. With none configured, only loopback peers are
// accepted unless Insecure is set.
type Security struct {
	// Keyring holds the gossip keys, each 16, 24 or 32 bytes long. The first encrypts, and all are tried for
	// decryption.
	Keyring [][]byte
	// ReadKeyring, if set, is polled for the current keys.
	ReadKeyring func() ([][]byte, error)
	// CertFile, KeyFile and CAFile are PEM files that enable mutual TLS. They are reloaded when they change.
	CertFile, KeyFile, CAFile string
	// Token is a secret shared by all sidecars in the cluster. It secures gossip and peer connections without
	// certificates.
	Token    string
	Insecure bool
}

func (s Security) peerSecurity() peer.Security {
	return peer.Security{
		CertFile: s.CertFile,
		KeyFile:  s.KeyFile,
		CAFile:   s.CAFile,
		Token:    s.Token,
		Insecure: s.Insecure,
	}
}
