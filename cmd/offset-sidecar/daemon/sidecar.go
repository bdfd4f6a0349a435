package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/identify"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Limits without a flag.
const (
	maxGroupFrame  = 8 << 20 // bytes of a group or offset request
	databaseFiles  = 1024    // open files for the database, or half of what the process may have: a million offsets take up to 500
	otherFiles     = 128     // for peers, HTTP, and the mirror's connections
	filesPerClient = 4       // its connection, the one to its broker, and a pipe between them

	decodedShare = 64 // of the memory for frames of group requests that are decoded at a time: they are ten times as large then

	activeWarning = 5 * time.Second // without an active coordinator, until the log says so

	// For the other sidecars to take over, whatever --max-drain says. On starved machines that takes a while, and if all who have
	// a copy went before, the rest would have none.
	leaveAtLeast   = 3 * time.Second
	leaveAtMost    = 25 * time.Second
	handoverAtMost = 10 * time.Second // the same, as a preStop hook: it is asked again when the sidecar stops
)

// Sidecar is one sidecar in this process: the rooms, opened bottom up and closed top down. Several may live side by side.
type Sidecar struct {
	config  *settings.Config
	logger  *slog.Logger
	metrics *tracing.Metrics

	telemetry   *tracing.Telemetry
	tracer      *tracing.Tracer // nil: nothing is traced
	node        *replicate.Node
	coordinator *coordinator.Coordinator
	mirror      *mirror.Mirror // nil: what groups have at the upstream is nothing to us
	upstream    *upstream.Client
	topic       *topic.Topic   // nil: clients see the upstream's __consumer_offsets
	kafka       topic.Upstream // the upstream with that topic
	proxy       *proxy.Proxy
	health      net.Listener
	pages       net.Listener
	own         net.Listener // nil: it is in no container of the image
	admin       *admin.Server

	peered   bool          // there are other sidecars, or may be
	serving  chan struct{} // closed when proxy is there
	closing  chan struct{} // closed when the end has begun
	inherits chan inheritance
	asked    chan struct{} // holds something once it was asked to stop
	close    sync.Once
	opened   time.Time
	draining atomic.Bool
	offered  atomic.Int64 // when handover was last asked for, Unix nanoseconds
	endsBy   atomic.Int64 // when --max-drain ends, Unix nanoseconds
	closers  []func()     // what to undo, in opening order
	unclosed error        // why the store could not be closed

	mu              sync.Mutex
	coordinatorDone error // why the coordinator's loop ended, if it did by itself
}

// Open starts a sidecar. When it returns the client listener is bound; the coordinator may not be active yet.
func Open(config *settings.Config, logger *slog.Logger) (*Sidecar, error) {
	s := &Sidecar{config: config, logger: logger, metrics: new(tracing.Metrics), opened: time.Now(), serving: make(chan struct{}), closing: make(chan struct{}), inherits: make(chan inheritance, 1), asked: make(chan struct{}, 1)}
	for _, open := range []func() error{s.openTelemetry, s.bindAdmin, s.bindOwn, s.openUpstream, s.openStore, s.openTopic, s.openCoordinator, s.openProxy, s.openLag, s.openAdmin, s.openOwn} {
		if err := open(); err != nil {
			return nil, errors.Join(err, s.closeAll())
		}
	}
	return s, nil
}

// onClose notes how to end what was just begun.
func (s *Sidecar) onClose(f func()) { s.closers = append(s.closers, f) }

func (s *Sidecar) closeAll() error {
	s.close.Do(func() { close(s.closing) })
	for i := len(s.closers) - 1; i >= 0; i-- {
		s.closers[i]()
	}
	s.closers = nil
	if s.admin != nil {
		s.admin.Farewell(s.unclosed)
	}
	return s.unclosed
}

func (s *Sidecar) openTelemetry() (err error) {
	s.telemetry, err = tracing.New(tracing.Config{
		Version: s.config.Version, Cluster: s.config.Cluster, Families: s.config.Families,
		APIName: kmsg.NameForKey, ErrorName: errorName, Before: s.measure, Checks: s.eachCheck,
	}, s.metrics)
	if err != nil {
		return err
	}
	s.onClose(func() { _ = s.telemetry.Close() })
	s.tracer = tracing.NewTracer(tracing.TracerConfig{
		Version: s.config.Version, APIName: kmsg.NameForKey, ErrorName: errorName, OftenRatio: s.config.Tracing.DataRatio, Logger: s.logger,
	})
	s.onClose(s.tracer.Close)
	return nil
}

func errorName(code int16) string {
	if err := kerr.TypedErrorForCode(code); err != nil {
		return err.Message
	}
	return ""
}

// openUpstream makes the client of the upstream, which does nothing yet.
func (s *Sidecar) openUpstream() (err error) {
	s.upstream, err = upstream.New(upstream.Config{
		Seeds: s.config.Upstream.Seeds, ClientID: "offset-sidecar/" + s.config.Cluster + "@" + addrOf(s.pages), Logger: s.logger,
		Security: s.config.Upstream.Security, Dialer: s.dialer(),
		Identify: func(ctx context.Context, addr string) upstream.Diagnosis {
			who := identify.At(ctx, addr, s.config.Upstream.Security)
			return upstream.Diagnosis{Cause: who.Fault, Hint: who.Fix, OtherProtocol: who.OtherProtocol}
		},
	})
	if err != nil {
		return fmt.Errorf("--upstream: %w", err)
	}
	s.onClose(s.upstream.Close)
	return nil
}

// openStore opens the replicated log, and the way to the other sidecars.
func (s *Sidecar) openStore() error {
	cluster, err := s.peering()
	if err != nil {
		return err
	}
	acks := replicate.AcksAll
	if s.config.Peers.Quorum {
		acks = replicate.AcksQuorum
	}
	files, _ := shareFiles(openFiles(), s.config.Proxy.MaxConnections)
	s.node, err = s.openNode(replicate.Config{
		Dir: s.config.DataDir, Fsync: s.config.Replicate.Fsync, RaftTimeout: s.config.Replicate.RaftTimeout, MinFree: settings.MinFree,
		Acks: acks, Memory: s.config.Memory, Files: files, Cluster: cluster, Logger: s.logger, Metrics: s.metrics, Tracer: s.tracer, Dated: group.Dated,
	})
	if err != nil {
		return s.openingError(err)
	}
	s.tracer.Open(s.node.ID())
	s.onClose(func() {
		if err := s.node.Close(); err != nil {
			s.unclosed = fmt.Errorf("closing the store: %w", err)
		}
	})
	s.peered = cluster != nil
	return nil
}

// nameless stands for the cluster id of an upstream that has none, as some have that only speak Kafka's protocol.
const nameless = "-"

// openCoordinator starts the coordinator.
func (s *Sidecar) openCoordinator() error {
	config := s.config.Coordinator
	config.ElectionTimeout, config.Tracer = s.config.Replicate.RaftTimeout, s.tracer
	config.Memory, config.Catalog = s.config.Memory, s.kafka
	s.coordinator = coordinator.New(config, s.node, s.kafka, s.logger, s.metrics)
	s.coordinator.RelayTo(s.kafka)
	if s.config.Mirror.Modes.Any() || s.config.Mirror.Transactions {
		mirror := s.config.Mirror
		mirror.Cluster, mirror.Peers = s.config.Cluster, len(s.config.Peers.Join) > 0
		mirror.ClusterID = func() string { return cmp.Or(s.node.Status().ClusterID, s.node.ID()) }
		mirror.KafkaID = func() string {
			now := s.upstream.Brokers()
			if now.ClusterID == "" && !now.At.IsZero() {
				return nameless
			}
			return now.ClusterID
		}
		mirror.Led = func() bool {
			_, active, _ := s.node.Active()
			return active != s.node.ID() && s.node.Led()
		}
		mirror.Superseded = s.superseded
		mirror.Until = func() time.Time { return time.Unix(0, s.endsBy.Load()) }
		s.mirror = coordinator.NewMirror(s.coordinator, mirror, s.kafka)
	}
	s.start(s.runCoordinator)
	s.start(func(ctx context.Context) { // for the proxy, whose listeners follow the brokers, and for what the mirror writes at the end
		select {
		case <-s.serving:
			s.upstream.Run(ctx)
		case <-ctx.Done():
		}
	})
	if s.mirror != nil {
		s.start(s.mirror.Run) // it ends before the coordinator does
	}
	if s.peered {
		s.start(s.announceActive)
		s.start(s.compareKafkas)
	}
	if s.config.Peers.AutoRecover && s.config.Peers.Wish != replicate.WishClient { // which never has anything to go on with
		s.start(s.outlive)
	}
	return nil
}

// start runs a goroutine that ends when its context does, at the latest on close.
func (s *Sidecar) start(run func(context.Context)) {
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		run(ctx)
	}()
	s.onClose(func() { stop(); <-done })
}

// runCoordinator is the coordinator's loop. Should it end by itself the data path goes on without it.
func (s *Sidecar) runCoordinator(ctx context.Context) {
	err := s.coordinator.Run(ctx)
	if ctx.Err() != nil {
		return
	}
	if err == nil {
		err = errors.New("it ended")
	}
	s.mu.Lock()
	s.coordinatorDone = err
	s.mu.Unlock()
	s.logger.Error("the coordinator has stopped: group calls are no longer served, data still is; restart the sidecar", "err", err)
}

// openProxy binds the listeners.
func (s *Sidecar) openProxy() error {
	c := s.config.Proxy
	var peers proxy.Peers
	host := ""
	if s.peered {
		peers = s.node
		host, _, _ = net.SplitHostPort(s.node.PeerAddr())
	}
	security := s.config.Upstream.Security
	login := security.Authenticate
	if !security.LogsIn() {
		login = nil // and clients that log in by themselves go over the connections that there are
	}
	s.proxy = proxy.New(proxy.Config{
		Node: s.node.ID(), Host: host, Topic: s.topic, ConsumerProtocol: s.servesConsumers,
		Listen: c.Listen, AdvertiseHost: c.AdvertiseHost, Upstream: s.config.Upstream.Seeds,
		Dial: security.Dialer(new(net.Dialer).DialContext), Authenticate: login,
		MaxFrame: int32(c.MaxFrame), MaxGroupFrame: maxGroupFrame,
		MaxDecoded: s.config.Memory / decodedShare, MaxInflight: c.MaxInflight, MaxConnections: s.maxConnections(), UpstreamTimeout: c.UpstreamTimeout,
		CommitTimeout: s.config.Coordinator.CommitTimeout, Logger: s.logger, Tracer: s.tracer, RecordLinks: s.config.Tracing.RecordLinks,
	}, s.coordinator, s.upstream, s.node.Local(), peers, s.metrics)
	if err := s.proxy.Start(); err != nil {
		return settings.BindError("--listen", c.Listen, err)
	}
	if s.config.ExposesLogin() {
		s.logger.Warn("--listen is not on loopback: anyone who can connect uses the sidecar's upstream login",
			"listen", c.Listen, "hint", settings.ExposedLoginHint)
	}
	s.onClose(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel() // Drain has waited for the clients
		_ = s.proxy.Shutdown(ctx)
	})
	s.upstream.OnBrokers(func(now upstream.Brokers) { go s.recognize(now) })
	close(s.serving)
	s.start(func(ctx context.Context) { s.telemetry.Push(ctx, s.node.ID(), s.logger) })
	return nil
}

// openLag starts what finds out how far groups are behind.
func (s *Sidecar) openLag() error {
	config := s.config.Lag
	config.Node = s.proxy.Node
	config.Tails, config.Verdicts = s.kafka.Tails, tracing.NeedsVerdicts(s.config.Families)
	s.start(coordinator.NewLag(s.coordinator, config, s.kafka).Run)
	return nil
}

// shareFiles divides the files that the process may open between the database and client connections, of which so many are wished for.
func shareFiles(files, wish int) (database, connections int) {
	database = max(min(files/2, databaseFiles), files-otherFiles-wish*filesPerClient)
	return database, min(max(1, (files-otherFiles-database)/filesPerClient), wish)
}

// maxConnections is --max-connections, or less where the process may not open as many files.
func (s *Sidecar) maxConnections() int {
	files, wish := openFiles(), s.config.Proxy.MaxConnections
	_, fit := shareFiles(files, wish)
	if fit < wish {
		s.logger.Warn("fewer clients can connect than --max-connections allows: the process may not open more files (ulimit -n)", "files", files, "max_connections", fit)
	}
	return fit
}

// bindAdmin binds what openAdmin serves: its address is part of the name by which the upstream knows this sidecar.
func (s *Sidecar) bindAdmin() (err error) {
	if s.health, err = listen("--http", s.config.Admin.HTTP); err != nil {
		return err
	}
	if s.pages, err = listen("--admin", s.config.Admin.Admin); err != nil && s.health != nil {
		_ = s.health.Close()
	}
	if err == nil {
		s.onClose(func() { // again, unless it was never served
			for _, l := range []net.Listener{s.health, s.pages} {
				if l != nil {
					_ = l.Close()
				}
			}
		})
	}
	return err
}

// openAdmin serves health, metrics and the admin pages.
func (s *Sidecar) openAdmin() error {
	s.admin = admin.Serve(s.health, s.pages, s.probe(), s.logger)
	s.onClose(s.admin.Close)
	return nil
}

// listen binds an address; none for "".
func listen(flag, addr string) (net.Listener, error) {
	if addr == "" {
		return nil, nil
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, settings.BindError(flag, addr, err)
	}
	return l, nil
}

// WaitActive returns when group calls are answered, by this sidecar or another, with an error when the coordinator has
// stopped or ctx is done. With others to join it returns at once: the rest of them may come any time.
func (s *Sidecar) WaitActive(ctx context.Context) error {
	warning := time.NewTicker(activeWarning)
	defer warning.Stop()
	for {
		status := s.coordinator.Status()
		_, active, changed := s.node.Active()
		if status.Active || active != "" || len(s.config.Peers.Join) > 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-status.Changed:
		case <-changed:
		case <-warning.C:
			s.logger.Warn("the coordinator is not active yet: group calls wait, data is served", "since", time.Since(s.opened).Round(time.Second))
		}
		if err := s.coordinatorErr(); err != nil {
			return err
		}
	}
}

func (s *Sidecar) coordinatorErr() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.coordinatorDone
}

// ask has the sidecar stop, as SIGTERM does.
func (s *Sidecar) ask() {
	select {
	case s.asked <- struct{}{}:
	default: // once is enough
	}
}

// Leave is Handover for a sidecar that is about to end, and no longer ready.
func (s *Sidecar) Leave() error {
	s.draining.Store(true)
	ctx, cancel := context.WithTimeout(context.Background(), min(max(s.drainWithin(), leaveAtLeast), leaveAtMost))
	defer cancel()
	return s.Handover(ctx)
}

func (s *Sidecar) drainWithin() time.Duration {
	return drainWithin(s.config.MaxDrain, time.Since(time.Unix(0, s.offered.Load())))
}

// drainWithin is --max-drain, less what a preStop hook has had, just before, of the same grace period.
func drainWithin(maxDrain, sinceHook time.Duration) time.Duration {
	whole := max(maxDrain, leaveAtMost)
	if sinceHook >= whole+outlastAtMost { // another matter
		return maxDrain
	}
	return min(maxDrain, max(whole-sinceHook, leaveAtLeast))
}

// Handover has the other sidecars do what this one does for them, for good. Its own clients are served on, through the others.
func (s *Sidecar) Handover(ctx context.Context) error {
	if s.mirror != nil && len(s.node.Members()) > 1 { // else the end writes what is left
		s.mirror.Flush(ctx)
	}
	return s.node.Leave(ctx)
}

// handover is what 'offset-sidecar handover' asks for.
func (s *Sidecar) handover(ctx context.Context) (string, error) {
	s.offered.Store(time.Now().UnixNano())
	ctx, cancel := context.WithTimeout(ctx, handoverAtMost)
	defer cancel()
	if err := s.Handover(ctx); err != nil {
		return "", err
	}
	if role := s.node.Status().Role; role != replicate.RoleForwarder {
		return "There is no other sidecar to hand over to: this one goes on as before.", nil
	}
	return "Handed over. This sidecar goes on serving its clients, through the others.", nil
}

// Drain lets clients finish: it returns when none is connected, or with an error when ctx is done. A consumer's last commit and its
// LeaveGroup come after SIGTERM, so everything is still served.
func (s *Sidecar) Drain(ctx context.Context) error {
	s.draining.Store(true)
	return s.proxy.Shutdown(ctx)
}

// Close ends the sidecar, also if clients are connected. Acknowledged commits are on disk before and after, whatever the error.
func (s *Sidecar) Close() error {
	s.draining.Store(true)
	return s.closeAll()
}

// Addr is where clients connect.
func (s *Sidecar) Addr() string { return s.proxy.Addr().String() }

// addrOf gives the address of a listener, "off" for none.
func addrOf(l net.Listener) string {
	if l == nil {
		return "off"
	}
	return l.Addr().String()
}
