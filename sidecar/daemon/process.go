package daemon

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Process runs a sidecar as an operating system process. Tests replace its fields.
type Process struct {
	Signals     <-chan os.Signal
	Exit        func(code int)       // exits immediately
	MemoryLimit int64                // bytes available to Go; 0 means unlimited
	OnReady     func(*Sidecar) error // called when the sidecar becomes ready, which stops if it fails; may be nil
	OnDrain     func()               // called before the sidecar waits for its clients to disconnect; may be nil
	Command     *Command             // the child process; may be nil
}

// Serve runs a sidecar until the child command exits or a signal or shutdown request arrives, and then drains it. A
// second signal exits immediately.
func (p *Process) Serve(config *settings.Config, logger *slog.Logger) error {
	tracing.LogTo(logger)
	config.Memory = p.MemoryLimit
	config.Tracing.SharesEnvironment = p.Command != nil
	s, err := p.openInterruptibly(logger, func() (*Sidecar, error) { return Open(config, logger) })
	if err != nil {
		return err
	}
	defer s.Close()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	ready := make(chan error, 1)
	go func() { ready <- s.WaitActive(ctx) }()
	for {
		select {
		case err := <-ready:
			if len(p.Signals) > 0 {
				continue // a signal is pending, so do not start the child
			}
			if err == nil {
				p.logReady(s)
				if err := p.notifyReady(s); err != nil {
					return err
				}
				err = p.Command.start(s)
			}
			if err != nil && p.Command != nil {
				return err
			}
		case err := <-s.failed:
			p.Command.stop(config.MaxDrain)
			return err
		case <-p.Command.done():
			return p.drain(s, "command exited", nil)
		case <-s.stopRequested:
			return p.drain(s, "shutdown requested through --admin", syscall.SIGTERM)
		case sig := <-p.Signals:
			if !p.Command.handlesSignal(sig) {
				return p.drain(s, "signal "+sig.String(), sig)
			}
		}
	}
}

// openInterruptibly calls open, and exits the process if a signal arrives and open hangs.
func (p *Process) openInterruptibly(logger *slog.Logger, open func() (*Sidecar, error)) (*Sidecar, error) {
	opened := make(chan struct{})
	defer close(opened)
	go p.exitIfOpenHangs(logger, opened)
	return open()
}

// exitIfOpenHangs exits the process if a signal has been pending for five seconds and the sidecar is still not open.
// This happens on a full disk, where the database waits for space.
func (p *Process) exitIfOpenHangs(logger *slog.Logger, opened <-chan struct{}) {
	for pendingSeconds := 0; pendingSeconds < 5; {
		select {
		case <-opened:
			return
		case <-time.After(time.Second):
			if len(p.Signals) > 0 {
				pendingSeconds++
			}
		}
	}
	logger.Error("signal received while startup is blocked, exiting")
	p.Exit(exit.Failed)
}

// logReady writes the "ready" log line that scripts wait for.
func (p *Process) logReady(s *Sidecar) {
	data := s.config.DataDir
	if data == "" {
		data = "in memory"
	}
	s.logger.Info("ready", "listen", s.Addr(), "http", addrOf(s.healthListener), "admin", addrOf(s.adminListener),
		"upstream", strings.Join(s.config.Upstream.Seeds, ","),
		"gossip", cmp.Or(s.node().GossipAddr(), "off"), "peer", cmp.Or(s.node().PeerAddr(), "off"),
		"node", s.node().ID(), "cluster", s.config.Cluster, "data_dir", data,
		"term", s.coordinator().Status().Term, "version", s.config.Version)
}

func (p *Process) notifyReady(s *Sidecar) error {
	if p.OnReady == nil {
		return nil
	}
	return p.OnReady(s)
}

// drain sends sig to the child, waits for it to exit, and keeps serving until the clients disconnect, all within
// --max-drain. If no peer has replaced this sidecar, it may stay up for maxLinger more. A second signal exits
// immediately: clients see an error, but no acknowledged commit is lost.
func (p *Process) drain(s *Sidecar, reason string, sig os.Signal) error {
	s.logger.Info("shutting down, draining clients",
		"why", reason, "clients", s.proxy.Clients(), "max_drain", s.config.MaxDrain)
	drained, until := make(chan struct{}), time.Now().Add(s.drainTimeout())
	s.drainDeadline.Store(until.UnixNano())
	defer close(drained)
	go p.watchSecondSignal(s.logger, drained)
	ctx, cancel := context.WithDeadline(context.Background(), until)
	defer cancel()
	go s.proxy.WatchExits(ctx) // while stepping down, because SIGKILL may be a second away
	p.Command.sendSignal(sig)
	if p.OnDrain != nil {
		p.OnDrain()
	}
	blocked := time.AfterFunc(maxLeaveTimeout, func() { // on a full disk, the database waits for space
		s.logger.Error("recovery is blocked, exiting")
		p.Command.kill()
		p.Exit(exit.Failed)
	})
	s.stopWatcher()
	blocked.Stop()
	leaveErr := s.Leave()
	warnIfStepDownFailed(s.logger, leaveErr)
	if p.Command.waitOrKill(ctx) {
		s.logger.Warn("command did not exit within --max-drain and was killed", "max_drain", s.config.MaxDrain)
		ctx, cancel = context.WithTimeout(context.Background(), time.Second) // for its connections to close
		defer cancel()
	}
	if err := s.Drain(ctx); err != nil {
		s.logger.Warn("--max-drain expired, closing client connections", "max_drain", s.config.MaxDrain, "err", err)
	}
	active := s.waitForPeers()
	// A successor may have joined during the drain. If the first attempt to step down timed out, a second would only
	// delay the release of the groups.
	if active && leaveErr == nil {
		timeout := min(time.Until(s.lingerDeadline()), maxLeaveTimeout)
		leaveCtx, cancelLeave := context.WithTimeout(context.Background(), timeout)
		defer cancelLeave()
		warnIfStepDownFailed(s.logger, s.StepDown(leaveCtx))
		active = s.waitForPeers() // the successor may be stopping too
	}
	s.stopsLast.Store(active)
	err := s.Close()
	if len(s.failed) > 0 {
		err = <-s.failed
	}
	if err == nil {
		s.logger.Info("stopped")
	}
	return p.Command.exitError(sig, err)
}

func warnIfStepDownFailed(logger *slog.Logger, err error) {
	if err != nil {
		logger.Warn("could not step down before shutdown", "err", err,
			"hint", "the peers will detect that this sidecar has stopped")
	}
}

// maxLinger is how long past --max-drain a sidecar stays up for a peer that has just joined or is stopping too.
const maxLinger = 4 * time.Second

// DuplicateSignalWindow is the time after a signal in which another one counts as a duplicate. timeout(1) signals the
// process and then its process group.
const DuplicateSignalWindow = 100 * time.Millisecond

// watchSecondSignal exits the process if a second signal arrives before drained is closed.
func (p *Process) watchSecondSignal(logger *slog.Logger, drained <-chan struct{}) {
	first := time.Now()
	for {
		select {
		case <-p.Signals:
			if time.Since(first) < DuplicateSignalWindow {
				continue
			}
			logger.Warn("second signal received, exiting without draining clients")
			p.Command.kill()
			p.Exit(exit.Failed)
			return
		case <-drained:
			return
		}
	}
}
