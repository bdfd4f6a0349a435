package daemon

import (
	"errors"
	"fmt"
	"net"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// clusterConfig returns the peer configuration for replicate, or nil if the sidecar runs alone.
func (s *Sidecar) clusterConfig() (*replicate.ClusterConfig, error) {
	cluster, err := s.config.ClusterConfig()
	if cluster == nil || err != nil {
		return nil, err
	}
	cluster.Level = featureLevel
	cluster.Scope = s.identity.Scope()
	cluster.Upstream = s.upstream

	p := &s.config.Peers
	peersOptional := len(p.Join) == 0 && !s.config.IsSet("gossip") && !s.config.IsSet("peer")
	// Try the ports before replicate binds them. A sidecar without peers can do without the default ones.
	for _, bound := range []struct{ flag, network, addr string }{
		{"--gossip", "tcp", p.Gossip}, {"--gossip", "udp", p.Gossip}, {"--peer", "tcp", p.Peer},
	} {
		err := settings.CheckBind(s.config.Net, bound.network, bound.addr)
		if err == nil {
			continue
		}
		if errors.Is(err, syscall.EADDRINUSE) && peersOptional {
			s.logger.Warn("default --gossip or --peer port is in use, running without peers",
				"flag", bound.flag, "addr", bound.addr,
				"hint", "another sidecar may be using it; to run several on one machine, set --gossip and --peer")
			return nil, nil
		}
		return nil, settings.BindError(bound.flag, bound.addr, err)
	}

	host, _, _ := net.SplitHostPort(p.Gossip)
	encrypted := len(p.Keyring) > 0 || p.Token != ""
	if !encrypted && !settings.IsLoopback(host) {
		s.logger.Warn("gossip is not encrypted", "gossip", p.Gossip,
			"hint", "anyone who can reach --gossip can read and change the list of sidecars; set --gossip-key-file")
	}
	cluster.Arbitrated = p.Arbiter
	return cluster, nil
}

// wrapOpenError adds the responsible flag to an error from replicate.Open. Errors about --gossip and --peer already
// name theirs.
func (s *Sidecar) wrapOpenError(err error) error {
	if port, ok := errors.AsType[*replicate.PortError](err); ok {
		if errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, syscall.EADDRNOTAVAIL) {
			return settings.BindError(port.Flag, port.Addr, err)
		}
		return err
	}
	return fmt.Errorf("--data-dir: %w%s", err, ownershipHint(s.config, err))
}
