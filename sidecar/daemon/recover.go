package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/sidecar/recovery"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// openWatcher starts --bootstrap-arbiter and --auto-recover. A client has no data, and follows any cluster.
func (s *Sidecar) openWatcher() error {
	p := &s.config.Peers
	s.watcher.Logger, s.watcher.Config = s.logger, recovery.Config{
		Bootstrap: p.Arbiter, Recover: p.AutoRecover, Wait: p.RecoverWait, PrivateModes: s.config.Mirror.Modes.AnyPrivate(),
	}
	if (p.Arbiter || p.AutoRecover) && p.Role != replicate.RoleClient {
		s.stopWatcher = s.start(s.followWatcher)
	}
	if p.AutoRecover && p.Role != replicate.RoleClient {
		s.proxy.DelayFetchesWhile(func() bool { return s.watcher.MayBeSuperseded(s.upstream.LastOutage()) })
	}
	return nil
}

// followWatcher carries out the watcher's orders.
func (s *Sidecar) followWatcher(ctx context.Context) {
	for {
		c := s.core()
		order, due := s.watcher.Next(ctx, &recovery.Local{
			Node: c.node, Coordinator: c.coordinator, Mirror: c.mirror, Upstream: s.upstream, Identity: s.identity,
		})
		switch {
		case !due:
			return
		case order.Action == recovery.Bootstrap || order.Action == recovery.BootstrapFirst:
			s.logger.Info("bootstrapping a new cluster", "chosen_by", "arbiter")
			if err := c.node.Bootstrap(); err != nil {
				s.logger.Error("bootstrap failed; will retry", "err", err)
			}
		default:
			if err := s.replaceCore(order); err != nil {
				s.failed <- fmt.Errorf("--auto-recover: %w", err)
				return
			}
		}
	}
}

// replaceCore closes the core, rewrites the data directory and opens it again.
func (s *Sidecar) replaceCore(order recovery.Order) error {
	old := s.core()
	cluster := old.nextClusterConfig()
	term, _, _ := old.node.Active()
	if err := old.close(); err != nil {
		return err
	}
	if old.node.Abandoned() {
		return errors.New("the disk is full and the data directory stays locked until this process exits; " +
			"free some space and start the sidecar again")
	}

	rewriteErr := order.Rewrite(s.config.DataDir, term, s.logger)
	if rewriteErr != nil {
		s.logger.Error("auto-recovery failed; will retry", "err", rewriteErr)
	}

	c, err := s.openCore(cluster)
	if err != nil {
		return err
	}
	c.recovered = rewriteErr == nil && order.Action != recovery.Rejoin
	if c.recovered {
		c.coordinator.SetSilence(silenceAtLoss(old.coordinator.Silence(), s.openedAt, order.RenewedAt))
	}

	s.offsetsTopic.ReplaceLog(func() { s.current.Store(c) })
	s.startCore(c)
	s.proxy.Replace(proxy.Backend{
		Node: c.node.ID(), Coordinator: c.coordinator, Store: s.proxyStore(c.node.Local()), Peers: c.node,
	})
	s.attach(c)
	s.recordUpstreamID(s.upstream.Brokers())
	if s.joined.Load() {
		s.setJoined()
	}
	return nil
}

// silenceAtLoss returns the report from which sessions count after a recovery. last is that of the lost cluster, or
// nil. The log and the marker would be too early, because idle members write nothing.
func silenceAtLoss(last *coordinator.SilenceReport, startedAt, leaseRenewedAt time.Time) *coordinator.SilenceReport {
	if last == nil {
		last = &coordinator.SilenceReport{At: startedAt}
	}
	if leaseRenewedAt.After(last.At.Add(coordinator.SilenceInterval)) {
		return &coordinator.SilenceReport{At: leaseRenewedAt}
	}
	return last
}

// nextClusterConfig returns the configuration of the core that replaces c. It has the same ports, scope and peers.
func (c *core) nextClusterConfig() *replicate.ClusterConfig {
	next := *c.cluster
	withPortOf := func(configured, bound string) string {
		host, _, _ := net.SplitHostPort(configured)
		return net.JoinHostPort(host, settings.PortOf(bound))
	}
	next.Gossip, next.Peer = withPortOf(next.Gossip, c.node.GossipAddr()), withPortOf(next.Peer, c.node.PeerAddr())
	next.Scope, next.KnownPeers = c.node.Scope(), nil
	for _, m := range c.node.Members() {
		if m.State == "alive" && m.ID != c.node.ID() {
			next.KnownPeers = append(next.KnownPeers, m.GossipAddr)
		}
	}
	return &next
}
