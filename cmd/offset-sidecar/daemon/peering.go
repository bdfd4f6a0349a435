package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// clusterConfig returns the peer configuration for replicate, or nil if the sidecar runs alone.
func (s *Sidecar) clusterConfig() (*replicate.ClusterConfig, error) {
	cluster, err := s.config.ClusterConfig()
	if cluster == nil || err != nil {
		return nil, err
	}
	cluster.Level = consumerProtocolLevel
	p := &s.config.Peers
	for _, bound := range []struct{ flag, addr string }{{"--gossip", p.Gossip}, {"--peer", p.Peer}} {
		l, err := net.Listen("tcp", bound.addr)
		if err == nil {
			_ = l.Close() // replicate binds it again
			continue
		}
		if errors.Is(err, syscall.EADDRINUSE) && len(p.Join) == 0 && !s.config.IsSet("gossip") && !s.config.IsSet("peer") {
			s.logger.Warn("another process uses the default port of "+bound.flag+", perhaps another sidecar: this one runs alone, and no other can join it; "+
				"to run several, set --gossip and --peer", "addr", bound.addr)
			return nil, nil
		}
		return nil, settings.BindError(bound.flag, bound.addr, err)
	}
	if host, _, _ := net.SplitHostPort(p.Gossip); len(p.Keyring) == 0 && p.Token == "" && !settings.IsLoopback(host) {
		s.logger.Warn("the gossip is not encrypted: every program that reaches --gossip can see and change the list of sidecars; set --gossip-key-file", "gossip", p.Gossip)
	}
	if p.Arbiter {
		cluster.Arbiter = s.arbitrate
	}
	cluster.Forwarded = func(conn net.Conn, from string) {
		select {
		case <-s.serving:
			s.proxy.ServePeer(conn, from)
		case <-s.closing:
			_ = conn.Close()
		}
	}
	return cluster, nil
}

// electionTopic returns the upstream topic that records which sidecar bootstraps or recovers the cluster.
func (s *Sidecar) electionTopic() string { return "__offset_sidecar." + s.config.Cluster }

// bootstrapElectionTTL is how long an election result keeps other sidecars from bootstrapping. The winner starts
// immediately.
const bootstrapElectionTTL = 6 * time.Second

// arbitrate implements --bootstrap-arbiter upstream. It holds a new election only if the previous winner is missing and
// the upstream cluster confirms that no sidecar is active.
func (s *Sidecar) arbitrate(ctx context.Context, proposal, missing string) (winner string, err error) {
	reelect := false
	if missing != "" {
		select {
		case <-s.serving: // s.mirror is set by then
		case <-ctx.Done():
			return "", ctx.Err()
		}
		if s.mirror == nil {
			return missing, nil
		}
		if reelect, err = s.mirror.Alone(ctx); err != nil {
			return "", fmt.Errorf("%s has founded the cluster, and it is not here; whether another one of it is active cannot be told: %w; "+
				"if all are lost for good, delete the topic %s of the upstream", missing, err, s.electionTopic())
		}
	}
	asked := time.Now()
	decision, err := s.upstream.Decide(ctx, s.electionTopic(), proposal, bootstrapElectionTTL, reelect)
	if err == nil && decision.Winner == proposal && (!decision.New || time.Since(asked) > bootstrapElectionTTL*2/3) {
		return "", errors.New("this sidecar was chosen a while ago; it has to be chosen anew, as another may be by now")
	}
	return decision.Winner, err
}

// wrapOpenError adds the responsible flag to an error from replicate.Open. Errors about --gossip and --peer already
// name theirs.
func (s *Sidecar) wrapOpenError(err error) error {
	p := &s.config.Peers
	for _, bound := range []struct{ flag, addr string }{{"--gossip", p.Gossip}, {"--peer", p.Peer}} {
		if strings.HasPrefix(err.Error(), bound.flag) {
			if named := settings.BindError(bound.flag, bound.addr, err); errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, syscall.EADDRNOTAVAIL) {
				return named
			}
			return err
		}
	}
	return fmt.Errorf("--data-dir: %w%s", err, ownershipHint(s.config, err))
}

// announceActive notifies the peers whenever the local coordinator becomes active or inactive.
func (s *Sidecar) announceActive(ctx context.Context) {
	for {
		status := s.coordinator.Status()
		s.node.Announce(status.Active, status.Term)
		select {
		case <-status.Changed:
		case <-ctx.Done():
			return
		}
	}
}
