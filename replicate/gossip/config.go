package gossip

import (
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
)

// Config configures a Pool.
type Config struct {
	Node      string   // node ID; must not contain a dot
	Cluster   string   // cluster name; traffic with a different name is dropped
	Bind      string   // host:port; port 0 picks a free port
	Advertise string   // host advertised to the other members; defaults to the bound address
	Join      []string // gossip addresses of other sidecars; a DNS name expands to all of its addresses

	StaticTags map[string]string // tags that never change; empty values are omitted
	Tags       map[string]string // initial dynamic tags; see Pool.SetTags

	// Keyring holds the encryption keys, each 16, 24 or 32 bytes long. The first encrypts, and all are tried for
	// decryption.
	Keyring [][]byte
	// ReadKeyring, if set, is polled for the current keys.
	ReadKeyring func() ([][]byte, error)
	// AllowPlaintext allows non-loopback addresses even though Keyring is empty.
	AllowPlaintext bool

	// Quiet makes this member probe and gossip less often. It is for sidecars that have little to report, of which
	// there may be hundreds.
	Quiet  bool
	Timing Timing // if zero, DefaultTiming is used
	Logger *slog.Logger

	// The remaining fields are optional.

	// Net replaces this machine's network.
	Net hostnet.Host
	// LoadAddresses returns the gossip addresses saved by an earlier process.
	LoadAddresses func() []string
	// SaveAddresses persists the addresses of some live members.
	SaveAddresses func(addresses []string)
	// OnReject is called when traffic with the wrong key or cluster is rejected.
	OnReject func()
	// SplitHint is advice for the operator when a cluster with a different ID has our name.
	SplitHint string
}

// Timing holds the gossip intervals. Tests lengthen them.
type Timing struct {
	MinJoinRetry, MaxJoinRetry time.Duration // bounds of the join backoff while no other sidecar is known
	Rejoin, RejoinAfterFailure time.Duration // join interval once joined: normally, and while a member has failed
	Coalesce                   time.Duration // how long changes are batched before a view is published
	Probe                      time.Duration // serf's probe interval; a member fails after three or four missed probes
	KeyReload                  time.Duration // interval between checks for new keys
}

// DefaultTiming is the timing used in production.
var DefaultTiming = Timing{
	MinJoinRetry: 250 * time.Millisecond, MaxJoinRetry: 5 * time.Second,
	Rejoin: 30 * time.Second, RejoinAfterFailure: 10 * time.Second,
	Coalesce: 5 * time.Millisecond, Probe: time.Second, KeyReload: 10 * time.Second,
}
