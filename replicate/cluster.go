package replicate

import (
	"context"
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// Acks says which copies a reply waits for (--commit-acks).
type Acks uint8

const (
	// AcksAll: a majority of the voters, and also every in-sync replica.
	AcksAll Acks = iota
	// AcksQuorum: a majority of the voters.
	AcksQuorum
)

// ClusterConfig is what a node needs to find the others and to be found.
type ClusterConfig struct {
	Name         string // compared before anything else is exchanged
	Gossip, Peer string // host:port to bind; port 0 takes any free one
	Advertise    string // host that peers are told; "": the bound one
	// Join are gossip addresses, host:port, of other sidecars. A name stands for all its addresses.
	Join []string
	// BootstrapExpect is how many sidecars without state must have found each other for one of them to found the cluster; 0:
	// never by count.
	BootstrapExpect int
	// Arbiter decides which node founds the cluster; nil: none.
	Arbiter   Arbiter
	MaxVoters int // 3 or 5
	// Superseded says that another cluster has replaced the one of that id, whose state is in the store; nil: none has. Open
	// then gives ErrSuperseded, before a lost majority that has come back could elect an active one.
	Superseded func(clusterID string) bool
	// Voters are spread over Zone and Machine; Version is shown.
	Zone, Machine, Version string
	Security               Security
	// Level grows with each version whose coordinator can do what older ones must not be asked for.
	Level int
	// Wish is what this node wants to be: "", WishClient or WishAnchor.
	Wish string
	// Revision is a name shared by the sidecars of one revision of their deployment: in a rollout the newest become voters
	// first.
	Revision string
	// Spot: the machine may be taken away any time; others vote first.
	Spot bool
	// Forwarded takes over an incoming connection for forwarded requests, from the node of that id.
	Forwarded func(conn net.Conn, from string)

	hooks testHooks
}

// Arbiter returns the first proposal it ever got, a node id. missing names a winner that is missing, else "": if the arbiter
// knows that nothing of the cluster is left, it may decide again.
type Arbiter func(ctx context.Context, proposal, missing string) (winner string, err error)

// testHooks let tests inject faults and shorter times; a real sidecar has none.
type testHooks struct {
	dial         func(ctx context.Context, network, addr string) (net.Conn, error) // to peer ports
	faults       faultInjector                                                     // of raft's requests
	log          func(raft.LogStore) raft.LogStore                                 // wraps raft's log
	gossip       *gossipTiming
	bootstrap    *bootstrapTiming
	roles        *roleTiming
	closeTimeout time.Duration                                   // replaces closeTimeout
	space        func(dir string) (free, total int64, err error) // on disk

	transferWait time.Duration // replaces the constant of that name
}

// Security of gossip and of the peer port. Without any, peers are accepted on loopback addresses only, unless Insecure is
// set.
type Security struct {
	// Keyring holds keys for gossip, of 16, 24 or 32 bytes; the first encrypts, all decrypt.
	Keyring [][]byte
	// ReadKeyring returns the current keys; nil: they never change.
	ReadKeyring func() ([][]byte, error)
	// CertFile, KeyFile and CAFile (PEM) turn mutual TLS on; they are read again after changes.
	CertFile, KeyFile, CAFile string
	// Token is a secret that all sidecars of the cluster share; it authenticates, but does not encrypt the peer port.
	Token    string
	Insecure bool
}
