package admin

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"time"
)

// ActionHeader must be present, with any value, in every request that changes state. An attacker who can make a local
// program fetch a URL can rarely make it add a header. Cross-origin browser requests are rejected as well.
const ActionHeader = "Offset-Sidecar"

// shutdownResponseTimeout limits writing the response to POST /shutdown.
const shutdownResponseTimeout = time.Second

// MaxTraceDuration is the maximum duration of forced tracing for a group.
const MaxTraceDuration = 24 * time.Hour

// Actions implements the admin server's POST routes.
type Actions struct {
	// StepDown transfers this sidecar's leadership and vote to its peers, and returns a message for the user.
	StepDown func(ctx context.Context) (string, error)
	// Shutdown starts a graceful shutdown and returns immediately.
	Shutdown func()
	// Trace forces tracing of a group for the duration d, and returns a message for the user.
	Trace func(group string, d time.Duration) (string, error)
	// Quit enables /quitquitquit, which calls Shutdown without requiring the header.
	Quit bool
}

func (s *Server) registerActions(mux *http.ServeMux) {
	actions := s.probe.Actions
	mux.Handle("POST /handover", s.requireActionHeader(func(w http.ResponseWriter, r *http.Request) {
		text, err := actions.StepDown(r.Context())
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, text+"\n")
	}))
	mux.Handle("POST /shutdown", s.requireActionHeader(s.shutdown))
	mux.Handle("POST /trace", s.requireActionHeader(func(w http.ResponseWriter, r *http.Request) {
		group := r.FormValue("group")
		d, err := time.ParseDuration(r.FormValue("for"))
		if !r.Form.Has("group") || err != nil || d <= 0 {
			http.Error(w, "group=GROUP and for=DURATION (such as 60s) are required", http.StatusBadRequest)
			return
		}
		text, err := actions.Trace(group, d)
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		_, _ = io.WriteString(w, text+"\n")
	}))
	mux.HandleFunc("POST /quitquitquit", func(w http.ResponseWriter, r *http.Request) {
		if !actions.Quit {
			http.Error(w, "the sidecar was not started with --quitquitquit", http.StatusForbidden)
			return
		}
		s.logAction(r)
		actions.Shutdown()
		_, _ = io.WriteString(w, "shutting down after clients disconnect\n")
	})
}

// requireActionHeader rejects requests without the action header and logs the others.
func (s *Server) requireActionHeader(act http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(ActionHeader) == "" {
			http.Error(w, "this request requires the "+ActionHeader+" header, with any value", http.StatusForbidden)
			return
		}
		s.logAction(r)
		limitBody(act).ServeHTTP(w, r)
	})
}

// logAction logs a state-changing request and its sender.
func (s *Server) logAction(r *http.Request) {
	s.logger.Info("admin request received",
		"request", r.Method+" "+r.URL.Path, "from", r.RemoteAddr, "by", r.UserAgent())
}

// shutdown handles POST /shutdown. The response is sent only when the shutdown is complete, so the connection is
// hijacked to outlive the server.
func (s *Server) shutdown(w http.ResponseWriter, _ *http.Request) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	s.mu.Lock()
	s.shutdownWaiters = append(s.shutdownWaiters, conn)
	s.mu.Unlock()
	s.probe.Actions.Shutdown()
}

// FinishShutdown responds to the clients waiting on POST /shutdown, with result as the outcome. Call it after Close, as
// the last step before the process exits.
func (s *Server) FinishShutdown(result error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, conn := range s.shutdownWaiters {
		writeShutdownResponse(conn, result)
	}
	s.shutdownWaiters = nil
}

func writeShutdownResponse(conn net.Conn, result error) {
	status, body := http.StatusOK, "stopped"
	if result != nil {
		status, body = http.StatusInternalServerError, result.Error()
	}
	resp := http.Response{
		StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Close: true, ContentLength: -1,
		Body: io.NopCloser(strings.NewReader(body + "\n")),
	}
	// Errors are ignored, because the client may have disconnected.
	_ = errors.Join(conn.SetDeadline(time.Now().Add(shutdownResponseTimeout)), resp.Write(conn), conn.Close())
}
