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
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// raftLogRepeatInterval limits how often a raft message about one peer is logged. Raft logs every failed attempt to
// reach a peer.
const raftLogRepeatInterval = time.Minute

// routineRaftWarnings are logged by raft whenever a replica catches up or leadership is transferred.
var routineRaftWarnings = []string{
	"appendEntries rejected, sending older logs",
	"failed to get previous log",
	"peer has newer term, stopping replication",
}

// raftLogger adapts slog to hclog.Logger. Raft's info messages, and its routine or repeated warnings and errors, are
// logged at debug level.
type raftLogger struct {
	log     *slog.Logger
	name    string
	args    []any
	limiter *logLimiter
}

// logLimiter records when each message was last logged. Its size is bounded by raft's distinct messages times the
// number of peers.
type logLimiter struct {
	mu         sync.Mutex
	lastLogged map[string]time.Time
}

func newRaftLogger(log *slog.Logger) *raftLogger {
	return &raftLogger{log: log, limiter: &logLimiter{lastLogged: map[string]time.Time{}}}
}

// suppress reports whether the same message about the same peer was logged recently.
func (r *logLimiter) suppress(msg string, args []any) bool {
	key := msg
	for i := 0; i+1 < len(args); i += 2 {
		if name, _ := args[i].(string); name == "peer" || name == "server-id" || name == "id" {
			key += fmt.Sprint(" ", args[i+1])
		}
	}
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if now.Sub(r.lastLogged[key]) < raftLogRepeatInterval {
		return true
	}
	r.lastLogged[key] = now
	return false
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

// isClosedConnError reports whether arg is the error of a locally closed connection, which occurs in every graceful
// shutdown.
func isClosedConnError(arg any) bool {
	err, _ := arg.(error)
	return errors.Is(err, net.ErrClosed)
}

// isRoutine reports whether a raft warning or error also occurs in normal operation.
func isRoutine(msg string, args []any) bool {
	return slices.Contains(routineRaftWarnings, msg) || slices.ContainsFunc(args, isClosedConnError)
}

// Log implements hclog.Logger. Info, Warn and Error call it.
func (l *raftLogger) Log(level hclog.Level, msg string, args ...any) {
	ctx := context.Background()
	at := slogLevel(level)
	if at > slog.LevelDebug && (isRoutine(msg, args) || l.limiter.suppress(msg, args)) {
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
	implied := append(l.args[:len(l.args):len(l.args)], args...)
	return &raftLogger{limiter: l.limiter, log: l.log.With(args...), name: l.name, args: implied}
}

func (l *raftLogger) Named(name string) hclog.Logger {
	return &raftLogger{limiter: l.limiter, log: l.log, name: name, args: l.args}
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
