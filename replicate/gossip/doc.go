// Package gossip maintains the list of sidecars in a cluster, using serf. For each Member it knows the addresses, the
// State and the tags. What the tags mean for roles and raft is up to the caller.
//
// Pool.Members returns an immutable snapshot, and Pool.Changed signals the next one. Changes are batched, so a snapshot
// lags slightly behind serf.
//
// # Names
//
// A sidecar's serf name is its node ID plus its start time. With the node ID alone, serf would reject a sidecar that
// restarts on a new address until the old one is declared dead (hashicorp/serf#167), and a restarted process would have
// to refute messages about its predecessor. If a node ID has several names, the newest live one is used.
//
// # Joining
//
// A Pool never stops trying the addresses in Config.Join, and resolves their names each time. Sidecars can therefore
// start in any order, and a partitioned cluster heals. While it is alone, a Pool also tries the addresses that an
// earlier process saved.
//
// # Security
//
// Traffic with a different cluster name or an unknown key is dropped, and so are members with a different cluster ID,
// or of another namespace (namespace.go). Keys can be rotated without a restart.
// Without a key, only loopback addresses are allowed, unless
// Config.AllowPlaintext is set.
//
// # Goroutines
//
// readEvents, updateViewLoop, joinLoop and reloadKeysLoop run until Close. All others are short-lived, or belong to
// serf and memberlist.
package gossip
