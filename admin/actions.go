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

// AskedHeader must be in every request that changes something, with any value: an attacker who can make a local program
// fetch a URL can seldom make it send a header too. Web pages of other origins are also refused.
const AskedHeader = "Offset-Sidecar"

// shutdownResponseTimeout is for a client that waits for the end to take the answer.
const shutdownResponseTimeout = time.Second

// LongestTrace is the longest time for which a group is traced.
const LongestTrace = 24 * time.Hour

// Actions are the admin pages' POST requests.
type Actions struct {
	// Handover gives this sidecar's duties to the others, and reports the result in a sentence.
	Handover func(ctx context.Context) (string, error)
	// Shutdown starts the sidecar's end and returns at once.
	Shutdown func()
	// Trace traces a group for a while, and says what that means.
	Trace func(group string, d time.Duration) (string, error)
	// Quit says that /quitquitquit may do the same, without the header.
	Quit bool
}

func (s *Server) registerActions(mux *http.ServeMux) {
	do := s.probe.Actions
	mux.Handle("POST /handover", s.requireActionHeader(func(w http.ResponseWriter, r *http.Request) {
		text, err := do.Handover(r.Context())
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
			http.Error(w, "needs group=GROUP and for=TIME, such as 60s", http.StatusBadRequest)
			return
		}
		text, err := do.Trace(group, d)
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		_, _ = io.WriteString(w, text+"\n")
	}))
	mux.HandleFunc("POST /quitquitquit", func(w http.ResponseWriter, r *http.Request) {
		if !do.Quit {
			http.Error(w, "the sidecar was not started with --quitquitquit", http.StatusForbidden)
			return
		}
		s.logAction(r)
		do.Shutdown()
		_, _ = io.WriteString(w, "the sidecar ends when its clients have gone\n")
	})
}

// requireActionHeader admits a request that has the header, and logs it.
func (s *Server) requireActionHeader(act http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(AskedHeader) == "" {
			http.Error(w, "a request that changes something needs the header "+AskedHeader+", with any value", http.StatusForbidden)
			return
		}
		s.logAction(r)
		act(w, r)
	})
}

// logAction logs who has requested what.
func (s *Server) logAction(r *http.Request) {
	s.logger.Info("asked at --admin", "request", r.Method+" "+r.URL.Path, "from", r.RemoteAddr, "by", r.UserAgent())
}

// shutdown starts the end. The answer comes when the end has: the connection outlives the server, see Farewell.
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

// Farewell answers the clients that wait for the end: a sidecar's last act, long after Close.
func (s *Server) Farewell(failed error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, conn := range s.shutdownWaiters {
		writeShutdownResponse(conn, failed)
	}
	s.shutdownWaiters = nil
}

func writeShutdownResponse(conn net.Conn, failed error) {
	answer := http.Response{StatusCode: http.StatusOK, ProtoMajor: 1, ProtoMinor: 1, Close: true, ContentLength: -1, Body: io.NopCloser(strings.NewReader("stopped\n"))}
	if failed != nil {
		answer.StatusCode, answer.Body = http.StatusInternalServerError, io.NopCloser(strings.NewReader(failed.Error()+"\n"))
	}
	_ = errors.Join(conn.SetDeadline(time.Now().Add(shutdownResponseTimeout)), answer.Write(conn), conn.Close()) // whoever has gone is not waiting
}
