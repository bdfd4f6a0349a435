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
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// raftLogRepeatInterval limits how often one of raft's errors is logged.
const raftLogRepeatInterval = time.Minute

// peerErrors start raft's errors about other servers. They occur whenever a sidecar starts or stops, and the role
// manager reports a peer that stays away.
var peerErrors = []string{
	"failed to appendEntries", "failed to heartbeat", "failed to make requestVote",
	"failed to decode incoming command", "failed to flush response", "failed to send snapshot", "peer has newer term",
}

// raftLogger adapts slog to hclog.Logger. It logs raft's local errors, such as those of the disk, as errors, and all
// other messages at debug level.
type raftLogger struct {
	log        *slog.Logger
	name       string
	args       []any
	lastLogged *sync.Map // message → time.Time
}

func newRaftLogger(log *slog.Logger) *raftLogger {
	return &raftLogger{log: log, lastLogged: new(sync.Map)}
}

var _ hclog.Logger = (*raftLogger)(nil)

// isNewLocalError reports whether an error is not about a peer or a connection, and has not been logged recently.
func (l *raftLogger) isNewLocalError(msg string, args []any) bool {
	starts := func(prefix string) bool { return strings.HasPrefix(msg, prefix) }
	if slices.ContainsFunc(peerErrors, starts) || slices.ContainsFunc(args, isConnectionError) {
		return false
	}

	// A new replica asks for entries that have been trimmed, and then gets a snapshot.
	if msg == "failed to get log" && slices.Contains(args, any(raft.ErrLogNotFound)) {
		return false
	}

	if at, ok := l.lastLogged.Load(msg); ok && time.Since(at.(time.Time)) < raftLogRepeatInterval {
		return false
	}
	l.lastLogged.Store(msg, time.Now())
	return true
}

func isConnectionError(arg any) bool {
	err, _ := arg.(error)
	return errors.Is(err, net.ErrClosed) || errors.Is(err, io.EOF) || errors.As(err, new(*net.OpError))
}

// Log implements hclog.Logger. Info, Warn and Error call it.
func (l *raftLogger) Log(level hclog.Level, msg string, args ...any) {
	ctx := context.Background()
	at := slog.LevelDebug
	if level == hclog.Error && l.isNewLocalError(msg, args) {
		at = slog.LevelError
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
