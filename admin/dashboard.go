package admin

import (
	"bytes"
	"context"
	"embed"
	"encoding/json"
	"io/fs"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
)

// Limits of the dashboard. Without viewers it reads nothing.
const (
	MaxViewers        = 16               // pages that are kept up to date at a time
	minPollInterval   = time.Second      // as often at most, for all viewers together
	pollCostFactor    = 20               // after a look the pause is this many times as long,
	maxPollInterval   = 10 * time.Second // but not for longer
	keepAliveInterval = 10 * time.Second // a viewer hears something, to notice a sidecar that hangs
	previewRows       = 24               // groups that it gets before all others,
	previewDelay      = time.Second / 4  // which come when those are drawn: a browser does not do both at once
)

// contentSecurityPolicy lets the page load only what is embedded here, and not make HTML from text.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri 'none'; " +
	"form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// web has the page, its styles, its start (dashboard.js), and a module for each task.
//
//go:embed web
var web embed.FS

func (s *Server) registerDashboard(mux *http.ServeMux, others http.Handler) {
	page := serveEmbedded("text/html", "dashboard.html")
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Vary", "Accept")
		if strings.Contains(r.Header.Get("Accept"), "text/html") {
			page.ServeHTTP(w, r)
			_ = http.NewResponseController(w).Flush()
			s.prefetch()
			return
		}
		others.ServeHTTP(w, r)
	})
	mux.Handle("GET /dashboard.css", serveEmbedded("text/css", "dashboard.css"))
	mux.Handle("GET /dashboard.js", serveEmbedded("text/javascript", "dashboard.js"))
	modules, _ := fs.Glob(web, "web/*.js")
	for _, name := range modules {
		mux.Handle("GET /dashboard/"+path.Base(name), serveEmbedded("text/javascript", path.Base(name)))
	}
	mux.HandleFunc("GET /live", s.streamEvents)
}

func serveEmbedded(kind, file string) http.Handler {
	text, err := web.ReadFile("web/" + file)
	if err != nil {
		panic(err)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		h := w.Header()
		h.Set("Content-Type", kind+"; charset=utf-8")
		h.Set("Content-Length", strconv.Itoa(len(text)))
		h.Set("Cache-Control", "no-cache") // the next version's page is another
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("X-Content-Type-Options", "nosniff")
		_, _ = w.Write(text)
	})
}

// feed is something that viewers see, as JSON. One reads it for all.
type feed struct {
	event string
	load  func(context.Context) (any, error)

	mu      sync.Mutex
	next    time.Time // when to read it again
	text    []byte
	preview []byte // what a new viewer gets before that, if it is large
}

// poll returns the current state, or the last one if that is recent.
func (s *feed) poll(ctx context.Context) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	began := time.Now()
	if began.Before(s.next) || ctx.Err() != nil {
		return s.text
	}
	ctx, cancel := context.WithTimeout(ctx, groupsTimeout)
	defer cancel()
	value, err := s.load(ctx)
	delay := pollCostFactor * time.Since(began)
	if err != nil { // it was waited for, not worked on
		value, delay = map[string]string{"error": err.Error()}, 0
	}
	s.text, _ = json.Marshal(value)
	s.preview = nil
	if all, ok := value.(*coordinator.Reports); ok && len(all.Groups) > previewRows {
		s.preview, _ = json.Marshal(newGroupsPreview(all))
	}
	s.next = time.Now().Add(min(max(minPollInterval, delay), maxPollInterval))
	return s.text
}

// lastPreview is the part of the last state to send first; nil: all of it.
func (s *feed) lastPreview() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.preview
}

// groupsPreview has the groups that a page shows first, and the number of each status.
type groupsPreview struct {
	coordinator.Reports
	Counts map[string]int `json:"counts"`
}

// newGroupsPreview keeps the groups in the worst state, in the page's order.
func newGroupsPreview(all *coordinator.Reports) groupsPreview {
	first := groupsPreview{*all, map[string]int{}}
	first.Groups = make([]coordinator.ShortEntry, 0, previewRows)
	for i := range all.Groups {
		first.Counts[all.Groups[i].Trouble()]++
	}
	for badness := coordinator.Worst; len(first.Groups) < previewRows; badness-- { // there are more groups than that
		for i := range all.Groups {
			if all.Groups[i].Badness() == badness && len(first.Groups) < previewRows {
				first.Groups = append(first.Groups, all.Groups[i])
			}
		}
	}
	first.More += len(all.Groups) - previewRows
	return first
}

// prefetch reads what a page will show while a browser still loads it.
func (s *Server) prefetch() {
	for _, f := range s.feeds {
		f.poll(s.ctx)
	}
	time.AfterFunc(maxPollInterval, s.dropCachedFeeds) // if no viewer comes
}

// removeViewer makes room for another viewer.
func (s *Server) removeViewer() {
	<-s.viewers
	s.dropCachedFeeds()
}

// dropCachedFeeds drops the last state, which may be large, if there are no viewers.
func (s *Server) dropCachedFeeds() {
	if len(s.viewers) > 0 {
		return
	}
	for _, f := range s.feeds {
		f.mu.Lock()
		f.next, f.text, f.preview = time.Time{}, nil, nil
		f.mu.Unlock()
	}
}

// streamEvents is a stream of events (text/event-stream) for a dashboard: its first state, and each change.
func (s *Server) streamEvents(w http.ResponseWriter, r *http.Request) {
	// Others could not read it, but would take the places.
	if site := r.Header.Get("Sec-Fetch-Site"); site != "" && site != "same-origin" && site != "none" {
		http.Error(w, "only for the page at / here", http.StatusForbidden)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	out := http.NewResponseController(w)
	send := func(event string, data []byte) bool {
		_ = out.SetWriteDeadline(time.Now().Add(writeTimeout))
		_, err := w.Write(bytes.Join([][]byte{[]byte("event: " + event + "\ndata: "), data, []byte("\n\n")}, nil))
		return err == nil && out.Flush() == nil
	}
	select {
	case s.viewers <- struct{}{}:
		defer s.removeViewer()
	default:
		send("full", []byte("1"))
		return
	}
	seen, told := make([][]byte, len(s.feeds)), time.Now()
	ticker := time.NewTicker(minPollInterval)
	defer ticker.Stop()
	for {
		for i, f := range s.feeds {
			// A viewer reads for the others too, who may stay when it goes.
			now := f.poll(s.ctx)
			if bytes.Equal(now, seen[i]) {
				continue
			}
			if first := f.lastPreview(); seen[i] == nil && first != nil {
				if !send("first", first) || !s.waitConnected(r, time.After(previewDelay)) {
					return
				}
			}
			if !send(f.event, now) {
				return
			}
			seen[i], told = now, time.Now()
		}
		if time.Since(told) >= keepAliveInterval {
			if !send("alive", []byte("1")) {
				return
			}
			told = time.Now()
		}
		if !s.waitConnected(r, ticker.C) {
			return
		}
	}
}

// waitConnected waits, and says whether the viewer and the server are still there.
func (s *Server) waitConnected(r *http.Request, until <-chan time.Time) bool {
	select {
	case <-until:
		return true
	case <-r.Context().Done():
	case <-s.ctx.Done():
	}
	return false
}
