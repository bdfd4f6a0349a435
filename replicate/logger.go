package replicate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// raftLogRepeatInterval limits how often a raft message about one peer is logged. Raft logs every failed attempt to
// reach a peer.
const raftLogRepeatInterval = time.Minute

// routineRaftWarnings are logged by raft whenever a replica catches up or leadership is transferred.
var routineRaftWarnings = []string{
	"appendEntries rejected, sending older logs",
	"failed to get previous log",
	"clearing log suffix", // the previous leader had appended entries that were never committed
	"peer has newer term, stopping replication",
	"skipping application of old log", // the leader has committed entries that this replica has yet to receive
	// A new replica has yet to receive the configuration that includes it.
	"no known peers, aborting election",
	"not part of stable configuration, aborting election",
}

// departureMessages start raft's messages about lost connections and elections, which are expected while a sidecar
// leaves.
var departureMessages = []string{
	"failed to appendEntries", "failed to heartbeat", "failed to pipeline", "failed to start pipeline",
	"failed to contact", "failed to make requestVote", "failed to decode incoming command", "failed to flush response",
	"heartbeat timeout reached", "Election timeout reached", "rejecting vote request", "rejecting pre-vote request",
	"new leader elected",
}

// raftLogger adapts slog to hclog.Logger. Raft's info messages, and its routine, expected or repeated warnings and
// errors, are logged at debug level.
type raftLogger struct {
	log     *slog.Logger
	name    string
	args    []any
	limiter *logLimiter
	// departing, if set, reports whether a planned departure or a start explains a failure to reach peer. peer is ""
	// if the message names none.
	departing func(peer string) bool
}

// logLimiter records when each message was last logged. Its size is bounded by raft's distinct messages times the
// number of peers.
type logLimiter struct {
	mu         sync.Mutex
	lastLogged map[string]time.Time
}

func newRaftLogger(log *slog.Logger, departing func(peer string) bool) *raftLogger {
	return &raftLogger{log: log, departing: departing, limiter: &logLimiter{lastLogged: map[string]time.Time{}}}
}

// suppress reports whether the same message about the same peer was logged recently.
func (r *logLimiter) suppress(msg string, args []any) bool {
	if r == nil {
		return false
	}
	key := msg + " " + peerIn(args)
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if now.Sub(r.lastLogged[key]) < raftLogRepeatInterval {
		return true
	}
	r.lastLogged[key] = now
	return false
}

// peerIn returns the ID of the peer that a message is about, or "" if it names none.
func peerIn(args []any) string {
	for i := 0; i+1 < len(args); i += 2 {
		switch args[i] {
		case "peer", "server-id", "target", "last-leader-id":
			if server, ok := args[i+1].(raft.Server); ok {
				return string(server.ID)
			}
			return fmt.Sprint(args[i+1]) // an ID, or an address, which is the same
		}
	}
	return ""
}

var _ hclog.Logger = (*raftLogger)(nil)

func slogLevel(level hclog.Level) slog.Level {
	switch level {
	case hclog.Error:
		return slog.LevelError
	case hclog.Warn:
		return slog.LevelWarn
	}
	return slog.LevelDebug
}

// isRoutineError reports whether arg is the error of a locally closed connection, which occurs in every graceful
// shutdown, or of a request that the transport has postponed.
func isRoutineError(arg any) bool {
	err, _ := arg.(error)
	return errors.Is(err, net.ErrClosed) || errors.Is(err, errDemotionUncommitted)
}

func isConnReset(arg any) bool {
	err, _ := arg.(error)
	return errors.Is(err, syscall.ECONNRESET)
}

// isRoutine reports whether a raft warning or error also occurs in normal operation.
func isRoutine(msg string, args []any) bool {
	// A peer that exits resets its connections. If it has crashed, the side that dials it reports that.
	if msg == "failed to decode incoming command" && slices.ContainsFunc(args, isConnReset) {
		return true
	}
	return slices.Contains(routineRaftWarnings, msg) || slices.ContainsFunc(args, isRoutineError)
}

// isExpected reports whether a raft warning or error is caused by a sidecar that starts, or leaves on purpose.
func (l *raftLogger) isExpected(msg string, args []any) bool {
	starts := func(prefix string) bool { return strings.HasPrefix(msg, prefix) }
	return l.departing != nil && slices.ContainsFunc(departureMessages, starts) && l.departing(peerIn(args))
}

// Log implements hclog.Logger. Info, Warn and Error call it.
func (l *raftLogger) Log(level hclog.Level, msg string, args ...any) {
	ctx := context.Background()
	at := slogLevel(level)
	if at > slog.LevelDebug && (isRoutine(msg, args) || l.isExpected(msg, args) || l.limiter.suppress(msg, args)) {
		at = slog.LevelDebug
	}
	if level > hclog.Debug && l.log.Enabled(ctx, at) {
		for i, a := range args {
			if f, ok := a.(hclog.Format); ok && len(f) > 0 {
				args[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
			}
		}
		l.log.Log(ctx, at, "raft: "+msg, args...)
	}
}

func (l *raftLogger) Trace(msg string, args ...any) {}
func (l *raftLogger) Debug(msg string, args ...any) {}
func (l *raftLogger) Info(msg string, args ...any)  { l.Log(hclog.Info, msg, args...) }
func (l *raftLogger) Warn(msg string, args ...any)  { l.Log(hclog.Warn, msg, args...) }
func (l *raftLogger) Error(msg string, args ...any) { l.Log(hclog.Error, msg, args...) }

func (l *raftLogger) IsTrace() bool { return false }
func (l *raftLogger) IsDebug() bool { return false }
func (l *raftLogger) IsInfo() bool  { return l.log.Enabled(context.Background(), slog.LevelDebug) }
func (l *raftLogger) IsWarn() bool  { return true }
func (l *raftLogger) IsError() bool { return true }

func (l *raftLogger) ImpliedArgs() []any { return l.args }
func (l *raftLogger) Name() string       { return l.name }

func (l *raftLogger) With(args ...any) hclog.Logger {
	with := *l
	with.log, with.args = l.log.With(args...), slices.Concat(l.args, args)
	return &with
}

func (l *raftLogger) Named(name string) hclog.Logger {
	named := *l
	named.name = name
	return &named
}

func (l *raftLogger) ResetNamed(name string) hclog.Logger { return l.Named(name) }
func (l *raftLogger) SetLevel(hclog.Level)                {}
func (l *raftLogger) GetLevel() hclog.Level               { return hclog.Info }

func (l *raftLogger) StandardLogger(*hclog.StandardLoggerOptions) *log.Logger {
	return slog.NewLogLogger(l.log.Handler(), slog.LevelDebug)
}

func (l *raftLogger) StandardWriter(o *hclog.StandardLoggerOptions) io.Writer {
	return l.StandardLogger(o).Writer()
}
