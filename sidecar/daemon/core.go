package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/sidecar/recovery"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// core is the part of a sidecar that belongs to one cluster. A recovery replaces it, while the listeners and client
// connections stay open. Until then a closed core can still be asked for its status.
type core struct {
	cleanups
	cluster     *replicate.ClusterConfig // nil if peers cannot join
	node        *replicate.Node
	coordinator *coordinator.Coordinator
	mirror      *mirror.Mirror // nil if upstream offsets are neither imported nor mirrored

	recovered bool                  // a recovery has just created its cluster
	attached  chan struct{}         // closed once the proxy uses this core
	exitErr   atomic.Pointer[error] // set if the coordinator loop exited unexpectedly
}

func (s *Sidecar) core() *core                           { return s.current.Load() }
func (s *Sidecar) node() *replicate.Node                 { return s.core().node }
func (s *Sidecar) coordinator() *coordinator.Coordinator { return s.core().coordinator }
func (s *Sidecar) mirror() *mirror.Mirror                { return s.core().mirror }

// scope returns the suffix of the cluster's upstream group and topic. See [mirror.Identity.Scope].
func (s *Sidecar) scope() string {
	if s.core().cluster == nil {
		return s.identity.Scope()
	}
	return s.node().Scope()
}

func (s *Sidecar) openFirstCore() error {
	cluster, err := s.clusterConfig()
	if err != nil {
		return err
	}
	c, err := s.openCore(cluster)
	if err != nil {
		return err
	}
	s.tracer.Open(c.node.ID())
	s.current.Store(c)
	s.startCore(c)
	s.onClose(func() { s.closeErr = s.core().close() })
	return nil
}

// openCore opens the replicated log and the peer listeners. The caller makes the core current, and then starts it.
func (s *Sidecar) openCore(cluster *replicate.ClusterConfig) (c *core, err error) {
	c = &core{cluster: cluster, attached: make(chan struct{})}
	if cluster != nil {
		attached := c.attached
		cluster.Forwarded = func(conn net.Conn, from string) {
			select {
			case <-attached:
				s.proxy.ServePeer(conn, from)
			case <-s.closing:
				_ = conn.Close()
			}
		}
	}
	if c.node, err = s.openNode(cluster); err != nil {
		return nil, s.wrapOpenError(err)
	}
	lastRecovery, err := recovery.Last(c.node)
	if err != nil {
		return nil, errors.Join(s.wrapOpenError(err), c.node.Close())
	}
	config := s.config.Coordinator
	config.ElectionTimeout = s.config.Replicate.RaftTimeout / 2
	config.Tracer = s.tracer
	config.AllowsLimits = s.allowsLimits
	config.AddPods = s.addPods
	config.Memory = s.config.Memory
	config.Group.Catalog = s.topicUpstream
	config.Group.FromBrokers = s.config.LimitsFromBrokers()
	config.Group.Revision = s.revisionOf
	config.PodOf = c.node.PodOf
	c.coordinator = coordinator.New(config, c.node, s.topicUpstream, s.logger, s.metrics)
	c.coordinator.RelayTo(s.topicUpstream)
	if s.config.Mirror.Modes.Any() || s.config.Mirror.EmbeddedBroker {
		c.mirror = coordinator.NewMirror(c.coordinator, s.mirrorConfig(c, lastRecovery), s.topicUpstream)
	}
	return c, nil
}

func (s *Sidecar) openNode(cluster *replicate.ClusterConfig) (*replicate.Node, error) {
	files, _ := splitFileLimit(openFileLimit(), s.config.Proxy.MaxConnections)
	config := replicate.Config{
		Dir:         s.config.DataDir,
		Fsync:       s.config.Replicate.Fsync,
		RaftTimeout: s.config.Replicate.RaftTimeout,
		MinFree:     settings.MinFreeBytes,
		Memory:      s.config.Memory,
		Files:       files,
		Cluster:     cluster,
		Logger:      s.logger,
		Metrics:     s.metrics,
		Tracer:      s.tracer,
		RecordTime:  group.DecodeOffsetRecord,
	}
	if s.config.Peers.Quorum {
		config.Acks = replicate.AcksQuorum
	}
	if s.config.Peers.AutoRecover {
		return recovery.OpenNode(config, s.upstream, s.identity)
	}
	return replicate.Open(config)
}

// noClusterID stands in for the cluster id of an upstream that reports none, as some Kafka-compatible brokers do.
const noClusterID = "-"

func (s *Sidecar) mirrorConfig(c *core, last ownership.Recovery) mirror.Config {
	config := s.config.Mirror
	config.Cluster, config.Peers = s.config.Cluster, len(s.config.Peers.Join) > 0
	config.Self, config.Scope = s.identity, s.scope
	config.ClusterID = func() string { return cmp.Or(c.node.KnownClusterID(), c.node.ID()) }
	config.KafkaID = func() string {
		metadata := s.upstream.Brokers()
		if metadata.ClusterID == "" && !metadata.At.IsZero() {
			return noClusterID
		}
		return metadata.ClusterID
	}
	config.ExtraWait, config.RefreshUrgently = s.upstream.ExtraWait, s.upstream.RefreshUrgently
	if !config.EmbeddedBroker {
		config.CreateTopic = s.upstream.CreateOwnTopic
	}
	config.PeerIsActive = func() bool {
		_, active, _ := c.node.Active()
		return active != c.node.ID() && c.node.HasActive()
	}
	config.IsNew = func() bool { return s.config.Peers.AutoRecover && (c.recovered || c.node.Bootstrapped()) }
	config.Recovery = func() ownership.Recovery { return last }
	config.Superseded = func() {
		if !s.config.Peers.AutoRecover {
			s.logger.Error("cluster was recovered without this sidecar; mirroring stopped",
				"hint", "to rejoin, stop this sidecar, empty its data directory and restart it; "+
					"--auto-recover does this for you")
		}
	}
	config.Until = func() time.Time { return time.Unix(0, s.drainDeadline.Load()) }
	config.WaitForElection = func() uint64 {
		if s.stopsLast.Load() {
			s.waitForPeers()
		}
		term, _, _ := c.node.Active()
		return term
	}
	return config
}

func (s *Sidecar) startCore(c *core) {
	c.start(func(ctx context.Context) { s.runCoordinator(ctx, c) })
	if c.cluster != nil {
		c.start(c.announceActive)
		c.start(s.watchPeerUpstreams)
	}
	if c.mirror != nil {
		c.start(c.mirror.Run) // started after what it depends on, so that it stops first
	}
}

// attach starts the parts of a core that need the proxy.
func (s *Sidecar) attach(c *core) {
	config := s.config.Lag
	config.MaxStall = s.config.Admin.LivenessStall
	config.Node, config.Unreachable = s.proxy.Node, s.upstream.Unreachable
	config.Tails, config.BurrowStatus = s.topicUpstream.Tails, tracing.NeedsVerdicts(s.config.MetricFamilies)
	c.start(coordinator.NewLag(c.coordinator, config, s.topicUpstream).Run)
	close(c.attached)
}

// runCoordinator runs the coordinator loop. If the loop fails, the data path keeps running.
func (s *Sidecar) runCoordinator(ctx context.Context, c *core) {
	err := cmp.Or(c.coordinator.Run(ctx), errors.New("event loop exited unexpectedly"))
	if cause := c.node.Err(); errors.Is(cause, replicate.ErrOutdatedCluster) {
		select {
		case s.failed <- cause:
		default:
		}
		return
	}
	if ctx.Err() == nil {
		c.exitErr.Store(&err)
		s.logger.Error("coordinator stopped", "err", err,
			"hint", "restart the sidecar; until then it proxies data but cannot serve group requests")
	}
}

func (c *core) coordinatorErr() error {
	if err := c.exitErr.Load(); err != nil {
		return *err
	}
	return nil
}

// announceActive notifies the peers whenever the local coordinator becomes active or inactive.
func (c *core) announceActive(ctx context.Context) {
	for {
		status := c.coordinator.Status()
		c.node.Announce(status.Active, status.Term)
		select {
		case <-status.Changed:
		case <-ctx.Done():
			return
		}
	}
}

func (c *core) close() error {
	c.cleanUp()
	if err := c.node.Close(); err != nil {
		return fmt.Errorf("closing the store: %w", err)
	}
	return nil
}
