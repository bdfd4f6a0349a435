package admin

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"strings"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"golang.org/x/net/netutil"
)

// Limits of each server.
const (
	MaxConnections  = 128              // concurrent connections; more wait in the listen backlog
	maxHeaderBytes  = 16 << 10         // per request
	headerTimeout   = 5 * time.Second  // for reading request headers
	aliveTimeout    = 2 * time.Second  // for the liveness check
	idleTimeout     = 60 * time.Second // for keep-alive connections
	writeTimeout    = 30 * time.Second // for a client to read its response
	shutdownTimeout = time.Second      // for in-flight requests at Close
)

// Check is the result of one health check.
type Check struct {
	Name string `json:"name"`
	OK   bool   `json:"ok"`
	// Critical reports whether the check affects the HTTP status code. Other checks are informational.
	Critical bool   `json:"decides"`
	Detail   string `json:"detail,omitempty"`
}

// Probe holds the callbacks that supply the servers' data. They must be safe for concurrent use at any time.
type Probe struct {
	// Started returns the startup checks: the configuration is valid and the listeners are bound.
	Started func() []Check
	// Ready returns the readiness checks, including informational ones.
	Ready func() []Check
	// Joined returns the check that /readyz?joined adds: the sidecar has been part of its cluster.
	Joined func() Check
	// ConsumersJoined returns the check that /readyz?consumers adds to that: a client has been a member of a group.
	ConsumersJoined func() Check
	// Alive checks that the process is responsive. It may block if the process is stuck.
	Alive func() error
	// Consumers is the check of /livez?consumers: no consumer behind this sidecar hangs.
	Consumers func(context.Context) error
	// Status returns the value of /status.
	Status func() any
	// Members returns the value of /members.
	Members func() any
	// Overview returns the dashboard's data other than groups: the part of the status that rarely changes.
	Overview func() any
	// Groups returns the value of /groups, and Group that of /groups/G.
	Groups func(context.Context) (*report.List, error)
	Group  func(ctx context.Context, id string) (*report.Report, error)
	// History returns the value of /history/G.
	History func(ctx context.Context, id string) (*lag.CommitHistory, error)
	// LagHistory returns the value of /lag/G: a group's offsets and lag, sampled every step.
	LagHistory func(ctx context.Context, id string, since, until time.Time, step time.Duration) (*lag.History, error)
	// Peek returns the value of /peek/G: a group's next records in one of its partitions, from an offset on.
	Peek func(ctx context.Context, id, topic string, partition int32, offset int64) (any, error)
	// CommandLine is the value of /debug/pprof/cmdline. The caller removes secrets.
	CommandLine []string
	// Metrics serves /metrics.
	Metrics http.Handler
	// Login is the value of /upstream. It is set only for a container's socket.
	Login *UpstreamLogin
	// Actions implements the POST routes.
	Actions Actions
}

// UpstreamLogin is what a command needs to log in like the sidecar, if it can read the file. It holds no secret.
type UpstreamLogin struct {
	Seeds []string `json:"upstream"`
	File  string   `json:"upstream_config"`
}

// Server runs the health server and the admin server.
type Server struct {
	probe          Probe
	logger         *slog.Logger
	healthServer   *http.Server
	adminServer    *http.Server
	aliveCheckSlot chan struct{} // semaphore: one liveness check at a time

	viewerSlots chan struct{}   // semaphore: one slot per dashboard stream
	feeds       []*feed         // streamed to every viewer
	ctx         context.Context // canceled by Close

	mu              sync.Mutex
	shutdownWaiters []net.Conn // clients waiting for the response to POST /shutdown
}

// Serve starts the health server and the admin server on the given listeners. Either listener may be nil.
func Serve(health, admin net.Listener, probe Probe, logger *slog.Logger) *Server {
	s := &Server{
		probe:          probe,
		logger:         logger,
		aliveCheckSlot: make(chan struct{}, 1),
		viewerSlots:    make(chan struct{}, MaxViewers),
	}
	if health != nil {
		s.healthServer = newServer(s.healthHandler())
		s.healthServer.WriteTimeout = writeTimeout // not for the admin server, which has long-running routes
		go s.serve(s.healthServer, health)
	}
	if admin != nil {
		s.feeds = []*feed{
			{eventName: "sidecars", load: func(context.Context) (any, error) { return probe.Overview(), nil }},
			{eventName: "groups", load: func(ctx context.Context) (any, error) { return inNaturalOrder(probe.Groups(ctx)) }},
		}
		s.adminServer = newServer(onlyLoopback(http.NewCrossOriginProtection().Handler(s.adminHandler())))
		var cancel func()
		s.ctx, cancel = context.WithCancel(context.Background())
		s.adminServer.RegisterOnShutdown(cancel) // Shutdown would otherwise wait for the dashboard streams
		go s.serve(s.adminServer, admin)
	}
	return s
}

func newServer(handler http.Handler) *http.Server {
	return &http.Server{
		Handler: handler, ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeaderBytes,
		ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug), // do not log noise from port scanners
	}
}

// serve runs one server until Close.
func (s *Server) serve(server *http.Server, l net.Listener) {
	limited := netutil.LimitListener(l, MaxConnections)
	if err := server.Serve(limited); !errors.Is(err, http.ErrServerClosed) {
		s.logger.Error("HTTP server failed", "addr", l.Addr().String(), "err", err)
	}
}

// Close stops both servers. In-flight requests get up to a second to finish.
func (s *Server) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	for _, server := range []*http.Server{s.healthServer, s.adminServer} {
		if server != nil && server.Shutdown(ctx) != nil {
			_ = server.Close()
		}
	}
}

func (s *Server) healthHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /startup", func(w http.ResponseWriter, _ *http.Request) { writeChecks(w, s.probe.Started()) })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		checks := s.probe.Ready()
		query := r.URL.Query()
		if query.Has("joined") || query.Has("consumers") { // a container has only one readiness probe
			checks = append(checks, s.probe.Joined())
		}
		if query.Has("consumers") {
			checks = append(checks, s.probe.ConsumersJoined())
		}
		writeChecks(w, checks)
	})
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, r *http.Request) {
		if !r.URL.Query().Has("consumers") { // a path of its own would fail with an older sidecar
			writeChecks(w, []Check{s.checkAlive()})
		} else if err := s.probe.Consumers(r.Context()); err != nil {
			writeChecks(w, []Check{{Name: "consumers", Critical: true, Detail: err.Error()}})
		} else {
			writeChecks(w, []Check{{Name: "consumers", Critical: true, OK: true}})
		}
	})
	mux.Handle("GET /metrics", s.probe.Metrics)
	if s.probe.Login != nil {
		mux.HandleFunc("GET /upstream", func(w http.ResponseWriter, _ *http.Request) {
			_ = json.NewEncoder(w).Encode(s.probe.Login) // fails only if the client has left
		})
	}
	mux.Handle("GET /{$}", indexHandler("/startup", "/readyz", "/livez", "/metrics"))
	return mux
}

func (s *Server) adminHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusOK, s.probe.Status())
	})
	mux.HandleFunc("GET /members", func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusOK, s.probe.Members())
	})
	mux.HandleFunc("GET /groups", s.listGroups)
	mux.HandleFunc("GET /groups/{group...}", s.showGroup)
	mux.HandleFunc("GET /history/{group...}", s.showHistory)
	mux.HandleFunc("GET /lag/{group...}", s.showLagHistory)
	mux.HandleFunc("GET /peek/{group...}", s.peekHandler())
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/cmdline", s.showCommandLine)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	routes := indexHandler("/status", "/members", "/groups", "/groups/GROUP", "/history/GROUP", "/lag/GROUP",
		"/peek/GROUP", "/debug/pprof/")
	s.registerDashboard(mux, routes)
	s.registerActions(mux)
	return mux
}

// showCommandLine replaces pprof.Cmdline, which would show secrets. The format is the same.
func (s *Server) showCommandLine(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, strings.Join(s.probe.CommandLine, "\x00"))
}

// indexHandler returns a handler that lists the given routes.
func indexHandler(routes ...string) http.Handler {
	text := "offset-sidecar endpoints:\n\n" + strings.Join(routes, "\n") + "\n"
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) })
}

// checkAlive runs the liveness check with a timeout. It does not start a new check while an earlier one is still stuck.
func (s *Server) checkAlive() Check {
	check := Check{Name: "process", Critical: true}
	timeout := time.NewTimer(aliveTimeout)
	defer timeout.Stop()
	select {
	case s.aliveCheckSlot <- struct{}{}:
	case <-timeout.C:
		check.Detail = "the previous liveness check is still running"
		return check
	}

	done := make(chan error, 1)
	go func() {
		done <- s.probe.Alive()
		<-s.aliveCheckSlot
	}()
	select {
	case err := <-done:
		check.OK = err == nil
		if !check.OK {
			check.Detail = err.Error()
		}
	case <-timeout.C:
		check.Detail = "no response within " + aliveTimeout.String()
	}
	return check
}

// writeChecks writes the checks as JSON, with status 503 if a check that affects the status fails, and 200 otherwise.
func writeChecks(w http.ResponseWriter, checks []Check) {
	status, code := "ok", http.StatusOK
	for _, c := range checks {
		if c.Critical && !c.OK {
			status, code = "failing", http.StatusServiceUnavailable
		}
	}
	writeJSON(w, code, struct {
		Status string  `json:"status"`
		Checks []Check `json:"checks"`
	}{status, checks})
}

func writeJSON(w http.ResponseWriter, code int, value any) {
	body, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(code)
	_, _ = w.Write(append(phrase.EscapeJSON(body), '\n'))
}

// onlyLoopback rejects requests whose Host is not a loopback name. Without it, DNS rebinding would let any web page act
// as a local client.
func onlyLoopback(handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host := r.Host
		if h, _, err := net.SplitHostPort(host); err == nil {
			host = h
		}
		if ip := net.ParseIP(strings.Trim(host, "[]")); host != "localhost" && (ip == nil || !ip.IsLoopback()) {
			http.Error(w, "the Host header must be localhost or a loopback address", http.StatusForbidden)
			return
		}
		handler.ServeHTTP(w, r)
	})
}
