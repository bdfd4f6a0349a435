package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/sidecar/identify"
	"github.com/offset-sidecar/offset-sidecar/sidecar/recovery"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Limits that are not configurable.
const (
	maxGroupFrame    = 8 << 20 // maximum size of a group or offset request
	maxDatabaseFiles = 1024    // or half of the open file limit; a million offsets need up to 500
	reservedFiles    = 128     // for peers, HTTP and the mirror's connections
	filesPerClient   = 4       // the client connection, the broker connection and the two ends of a pipe

	// decodeMemoryDivisor limits the group requests being decoded to 1/64 of the memory limit. A decoded request takes
	// about ten times its size on the wire.
	decodeMemoryDivisor = 64

	inactiveWarnInterval = 5 * time.Second // between warnings that no coordinator is active

	// Bounds on the time for peers to replace this sidecar, regardless of --max-drain. That is slow on overloaded machines,
	// and if every sidecar with a replica exited first, the remaining ones would have no data.
	minLeaveTimeout = 3 * time.Second
	maxLeaveTimeout = 25 * time.Second
	stepDownTimeout = 10 * time.Second // for a preStop hook; the sidecar tries again at shutdown

	exitWatchTime       = time.Minute     // after a preStop hook; twice the default grace period
	removeExitedTimeout = 3 * time.Second // after the drain; long enough for a failover
)

// Sidecar is a running sidecar. One process may hold several.
type Sidecar struct {
	cleanups
	config  *settings.Config
	logger  *slog.Logger
	metrics *tracing.Metrics

	usesLocalhost bool // settings.Config.AdvertisesLocalhost at the start

	identity          mirror.Identity
	telemetry         *tracing.Telemetry
	tracer            *tracing.Tracer // nil if tracing is off
	current           atomic.Pointer[core]
	watcher           recovery.Watcher
	upstream          *upstream.Client
	offsetsTopic      *topic.Topic   // nil if clients see the upstream __consumer_offsets
	topicUpstream     topic.Upstream // the upstream client, wrapped by topic if that is set
	proxy             *proxy.Proxy
	viewSlots         chan struct{}
	healthListener    net.Listener
	adminListener     net.Listener
	containerListener net.Listener // nil outside the container image
	admin             *admin.Server

	serving       chan struct{} // closed once the proxy has started
	closing       chan struct{} // closed when shutdown starts
	failed        chan error    // receives an error that ends the process: a failed recovery, or an outdated cluster
	stopWatcher   func()        // waits for a recovery in progress
	stopRequested chan struct{} // receives a value when a stop is requested
	closeOnce     sync.Once
	openedAt      time.Time
	draining      atomic.Bool
	stopsLast     atomic.Bool // it was still active after the drain; never set with --gossip off
	joined        atomic.Bool // it has been part of its cluster
	consumers     consumersReadiness
	lastStepDown  atomic.Int64 // time of the last request to step down, in Unix nanoseconds
	drainDeadline atomic.Int64 // end of --max-drain, in Unix nanoseconds
	closeErr      error        // error from closing the store
}

// Open starts a sidecar. When it returns the client listener is bound; the coordinator may not be active yet.
func Open(config *settings.Config, logger *slog.Logger) (*Sidecar, error) {
	s := &Sidecar{
		config: config, logger: logger, metrics: new(tracing.Metrics), openedAt: time.Now(),
		serving: make(chan struct{}), closing: make(chan struct{}),
		failed: make(chan error, 1), stopWatcher: func() {}, stopRequested: make(chan struct{}, 1),
		usesLocalhost: config.AdvertisesLocalhost(),
	}
	for _, open := range []func() error{
		s.openTelemetry, s.bindAdmin, s.bindContainerSocket, s.openUpstream, s.openUpstreamLoop, s.openTopic,
		s.openFirstCore, s.openProxy, s.openMappedPort, s.openJoined, s.openWatcher, s.openAdmin,
		s.serveContainerSocket,
	} {
		if err := open(); err != nil {
			return nil, errors.Join(err, s.closeAll())
		}
	}
	return s, nil
}

func (s *Sidecar) closeAll() error {
	s.closeOnce.Do(func() { close(s.closing) })
	s.cleanUp()
	if s.admin != nil {
		s.admin.FinishShutdown(s.closeErr)
	}
	return s.closeErr
}

func (s *Sidecar) openTelemetry() (err error) {
	s.telemetry, err = tracing.New(tracing.Config{
		Version: s.config.Version, Cluster: s.config.Cluster, Families: s.config.MetricFamilies,
		APIName: kmsg.NameForKey, ErrorName: errorName, BeforeCollect: s.updateGauges, Checks: s.eachCheck,
		Namespace: s.config.Namespace, SharesEnvironment: s.config.Tracing.SharesEnvironment,
	}, s.metrics)
	if err != nil {
		return err
	}
	s.onClose(func() { _ = s.telemetry.Close() })
	s.tracer = tracing.NewTracer(tracing.TracerConfig{
		Version:           s.config.Version,
		Namespace:         s.config.Namespace,
		APIName:           kmsg.NameForKey,
		ErrorName:         errorName,
		FrequentRatio:     s.config.Tracing.DataRatio,
		SharesEnvironment: s.config.Tracing.SharesEnvironment,
		Logger:            s.logger,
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

// openUpstream creates the upstream client without connecting.
func (s *Sidecar) openUpstream() (err error) {
	s.identity = s.config.Identity(addrOf(s.adminListener))
	s.upstream, err = upstream.New(upstream.Config{
		Seeds:    s.config.Upstream.Seeds,
		ClientID: s.identity.ClientID(),
		Logger:   s.logger,
		Security: s.config.Upstream.Security,
		Dialer:   s.dialer(),
		Identify: func(ctx context.Context, addr string) upstream.Diagnosis {
			server := identify.At(ctx, s.config.Net, addr, s.config.Upstream.Security)
			return upstream.Diagnosis{Cause: server.Problem, Hint: server.Fix, OtherProtocol: server.OtherProtocol}
		},
		WriteDeadline: func(ctx context.Context) (time.Time, error) { return s.coordinator().WriteDeadline(ctx) },
	})
	if err != nil {
		return fmt.Errorf("--upstream: %w", err)
	}
	s.onClose(s.upstream.Close)
	return nil
}

// openUpstreamLoop keeps the upstream client running until the mirror has made its final writes. It waits for the
// proxy, which must see every broker update.
func (s *Sidecar) openUpstreamLoop() error {
	s.start(func(ctx context.Context) {
		select {
		case <-s.serving:
			s.upstream.Run(ctx)
		case <-ctx.Done():
		}
	})
	return nil
}

// openProxy binds the listeners.
func (s *Sidecar) openProxy() error {
	listener, err := s.clientListener()
	if err != nil {
		return err
	}
	c := s.config.Proxy
	if s.usesLocalhost {
		c.AdvertiseHost = "localhost"
	}
	var peers proxy.Peers
	host := ""
	if s.core().cluster != nil {
		peers = s.node()
		host, _, _ = net.SplitHostPort(s.node().PeerAddr())
	}
	security := s.config.Upstream.Security
	login := security.Authenticate
	if !security.UsesSASL() {
		login = nil // clients with their own credentials then use the existing connections
	}
	var lastOutage func() time.Time
	if s.mirror() != nil || peers != nil { // otherwise nobody else could get the partitions
		lastOutage = s.upstream.LastOutage
	}
	s.viewSlots = make(chan struct{}, maxViews)
	s.proxy = proxy.New(proxy.Config{
		Node:             s.node().ID(),
		Host:             host,
		Topic:            s.offsetsTopic,
		ConsumerProtocol: s.offersConsumerProtocol,
		LastOutage:       lastOutage,
		Listen:           c.Listen,
		Net:              s.config.Net,
		Listener:         listener,
		AdvertiseHost:    c.AdvertiseHost,
		Upstream:         s.config.Upstream.Seeds,
		Dial:             security.Dialer(s.config.Net.Dial),
		Authenticate:     login,
		CheckACLs:        c.CheckACLs,
		Filter:           c.Filter,
		Decoder:          s.upstream.Decoder(),
		View:             s.view,
		MaxFrame:         int32(c.MaxFrame),
		MaxGroupFrame:    maxGroupFrame,
		MaxDecoded:       s.config.Memory / decodeMemoryDivisor,
		SocketMemory:     s.config.Memory / socketMemoryDivisor,
		ResponseMemory:   responseMemory(s.config.Memory),
		MaxInflight:      c.MaxInflight,
		MaxConnections:   s.maxConnections(),
		UpstreamTimeout:  c.UpstreamTimeout,
		CommitTimeout:    s.config.Coordinator.CommitTimeout,
		ExtraWait:        s.upstream.ExtraWait,
		Logger:           s.logger,
		Tracer:           s.tracer,
		RecordLinks:      s.config.Tracing.RecordLinks,

		GuardOffsetsTopic: s.guardsOffsetsTopic(),
	}, s.coordinator(), s.upstream, s.proxyStore(s.node().Local()), peers, s.metrics)
	if err := s.proxy.Start(); err != nil {
		if free := s.fallbackAddr("listen", c.Listen, err); free != "" {
			s.config.Proxy.Listen = free
			return s.openProxy()
		}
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
	s.upstream.OnBrokers(func(metadata upstream.Brokers) { go s.recordUpstreamID(metadata) })
	close(s.serving)
	s.attach(s.core())
	s.start(func(ctx context.Context) { s.telemetry.Push(ctx, s.node().ID(), s.logger) })
	return nil
}

// openMappedPort binds --listen-mapped, if it is set.
func (s *Sidecar) openMappedPort() error {
	mapped := s.config.Proxy.Mapped
	if mapped.Listen == "" {
		return nil
	}
	if err := s.proxy.ListenMapped(mapped.Listen, mapped.Address); err != nil {
		return settings.BindError("--listen-mapped", mapped.Listen, err)
	}
	return nil
}

// splitFileLimit divides the open file limit between the database and at most wanted client connections.
func splitFileLimit(files, wanted int) (database, connections int) {
	database = max(min(files/2, maxDatabaseFiles), files-reservedFiles-wanted*filesPerClient)
	return database, min(max(1, (files-reservedFiles-database)/filesPerClient), wanted)
}

// maxConnections returns --max-connections, reduced to fit the open file limit.
func (s *Sidecar) maxConnections() int {
	files, wanted := openFileLimit(), s.config.Proxy.MaxConnections
	_, fit := splitFileLimit(files, wanted)
	if fit < wanted {
		s.logger.Warn("open file limit is too low for --max-connections", "files", files, "max_connections", fit,
			"hint", "raise the limit (ulimit -n) to allow more client connections")
	}
	return fit
}

// bindAdmin binds the listeners that openAdmin serves. It runs early because the admin address is part of the client id
// that the sidecar uses upstream.
func (s *Sidecar) bindAdmin() (err error) {
	if s.healthListener, err = s.listen("http", s.config.Admin.HTTP); err != nil {
		return err
	}
	if s.adminListener, err = s.listen("admin", s.config.Admin.Admin); err != nil && s.healthListener != nil {
		_ = s.healthListener.Close()
	}
	if err == nil {
		s.onClose(func() { // needed if Open fails before they are served
			for _, l := range []net.Listener{s.healthListener, s.adminListener} {
				if l != nil {
					_ = l.Close()
				}
			}
		})
	}
	return err
}

// openAdmin serves health checks, metrics and the admin API.
func (s *Sidecar) openAdmin() error {
	s.admin = admin.Serve(s.healthListener, s.adminListener, s.probe(), s.logger)
	s.onClose(s.admin.Close)
	return nil
}

// listen binds addr. It returns a nil listener if addr is empty.
func (s *Sidecar) listen(setting, addr string) (net.Listener, error) {
	if addr == "" {
		return nil, nil
	}
	l, err := s.config.Net.Listen("tcp", addr)
	if free := s.fallbackAddr(setting, addr, err); free != "" {
		l, err = s.config.Net.Listen("tcp", free)
	}
	if err != nil {
		return nil, settings.BindError("--"+setting, addr, err)
	}
	return l, nil
}

// fallbackAddr returns the address to try after binding a setting's address has returned err, or "".
func (s *Sidecar) fallbackAddr(setting, addr string, err error) string {
	host, port, _ := net.SplitHostPort(addr)
	if !s.config.FreePorts || s.config.IsSet(setting) || port == "0" || !errors.Is(err, syscall.EADDRINUSE) {
		return ""
	}
	return net.JoinHostPort(host, "0")
}

// WaitActive blocks until this sidecar or a peer is active. It returns an error if the coordinator has stopped or ctx
// is done. With --join it returns immediately, because the peers may start at any time.
func (s *Sidecar) WaitActive(ctx context.Context) error {
	warning := time.NewTicker(inactiveWarnInterval)
	defer warning.Stop()
	for {
		status := s.coordinator().Status()
		_, active, changed := s.node().Active()
		if status.Active || active != "" || len(s.config.Peers.Join) > 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-status.Changed:
		case <-changed:
		case <-warning.C:
			s.logger.Warn("waiting for an active coordinator", "since", time.Since(s.openedAt).Round(time.Second),
				"hint", "group requests wait; data is still proxied")
		}
		if err := s.core().coordinatorErr(); err != nil {
			return err
		}
	}
}

// requestStop asks the process to stop the sidecar, as SIGTERM does.
func (s *Sidecar) requestStop() {
	select {
	case s.stopRequested <- struct{}{}:
	default: // already requested
	}
}

// Leave marks the sidecar as not ready and calls StepDown. It is the first step of a shutdown.
func (s *Sidecar) Leave() error {
	s.draining.Store(true)
	s.stopWatcher()
	timeout := min(max(s.drainTimeout(), minLeaveTimeout), maxLeaveTimeout)
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return s.StepDown(ctx)
}

func (s *Sidecar) drainTimeout() time.Duration {
	return drainTimeout(s.config.MaxDrain, time.Since(time.Unix(0, s.lastStepDown.Load())))
}

// drainTimeout returns maxDrain, reduced by the part of the grace period that a recent preStop hook has used.
func drainTimeout(maxDrain, sinceHook time.Duration) time.Duration {
	gracePeriod := max(maxDrain, maxLeaveTimeout)
	if sinceHook >= gracePeriod+maxLinger { // too long ago to belong to this shutdown
		return maxDrain
	}
	return min(maxDrain, max(gracePeriod-sinceHook, minLeaveTimeout))
}

// StepDown permanently transfers this sidecar's role to its peers. It keeps serving its clients by forwarding their
// group requests.
func (s *Sidecar) StepDown(ctx context.Context) error {
	if s.mirror() != nil && len(s.node().Members()) > 1 { // a single sidecar flushes when it closes
		s.mirror().Flush(ctx)
	}
	return s.node().Leave(ctx)
}

// stepDownOnRequest implements 'offset-sidecar handover' without a group, and returns the message to print.
func (s *Sidecar) stepDownOnRequest(ctx context.Context) (string, error) {
	s.lastStepDown.Store(time.Now().UnixNano())
	go func() { // as a preStop hook, it means that the application is about to exit; SIGTERM comes seconds after that
		ctx, cancel := context.WithTimeout(context.Background(), exitWatchTime)
		defer cancel()
		s.proxy.WatchExits(ctx)
	}()
	ctx, cancel := context.WithTimeout(ctx, stepDownTimeout)
	defer cancel()
	if err := s.StepDown(ctx); err != nil {
		return "", err
	}
	if role := s.node().Status().Role; role != replicate.RoleForwarder {
		return "There is no other sidecar to replace this one, so it keeps its role.", nil
	}
	return "Stepped down. This sidecar keeps serving its clients and forwards their group requests.", nil
}

// Drain waits until all clients have disconnected, and returns an error if ctx is done first. It keeps serving all
// requests, because a consumer sends its last commit and LeaveGroup after SIGTERM. It then leaves the group for
// those that have not.
func (s *Sidecar) Drain(ctx context.Context) error {
	s.draining.Store(true)
	if s.proxy.Drain(ctx) == nil {
		removeCtx, cancel := context.WithTimeout(context.Background(), removeExitedTimeout)
		defer cancel()
		s.proxy.RemoveExited(removeCtx)
	}
	return s.proxy.Shutdown(ctx)
}

// waitForPeers keeps the replica available to peers that are stopping too, for up to maxLinger past --max-drain. It
// reports whether this sidecar is active, which makes it the last of its cluster to stop. If --gossip is off, it
// returns false at once.
func (s *Sidecar) waitForPeers() (active bool) {
	ctx, cancel := context.WithDeadline(context.Background(), s.lingerDeadline())
	defer cancel()
	return s.node().WaitForPeerShutdown(ctx)
}

func (s *Sidecar) lingerDeadline() time.Time {
	return time.Unix(0, s.drainDeadline.Load()).Add(maxLinger)
}

// Close stops the sidecar and disconnects any clients. Acknowledged commits are on disk even if it returns an error.
func (s *Sidecar) Close() error {
	s.draining.Store(true)
	return s.closeAll()
}

// Addr returns the address that clients connect to.
func (s *Sidecar) Addr() string {
	addr := s.proxy.Addr().String()
	if s.usesLocalhost {
		return net.JoinHostPort("localhost", settings.PortOf(addr))
	}
	return addr
}

// addrOf returns the address of l, or "off" if l is nil.
func addrOf(l net.Listener) string {
	if l == nil {
		return "off"
	}
	return l.Addr().String()
}
