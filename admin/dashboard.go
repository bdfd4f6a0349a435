package admin

import (
	"bytes"
	"context"
	"embed"
	"encoding/json"
	"io/fs"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/health"
)

// Dashboard limits. Nothing is polled while there are no viewers.
const (
	MaxViewers        = 16               // concurrent dashboard streams
	minPollInterval   = time.Second      // all viewers share one poll
	pollCostFactor    = 20               // the pause after a poll is this many times its duration
	maxPollInterval   = 10 * time.Second // upper limit of that pause
	keepAliveInterval = 10 * time.Second // lets a viewer detect a hung sidecar
	previewRows       = 24               // groups sent ahead of the full list
	previewDelay      = time.Second / 4  // time for the browser to render the preview first
)

// contentSecurityPolicy allows only the embedded assets and forbids building HTML from strings.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; " +
	"img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; " +
	"require-trusted-types-for 'script'; trusted-types 'none'"

// web holds the dashboard: its HTML, its styles, the entry point dashboard.js, and the other JavaScript modules.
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
	mux.Handle("GET /dashboard/statuses.js", serveAsset("text/javascript", statusesModule()))
	mux.HandleFunc("GET /live", s.streamEvents)
}

// statusesModule returns the table of statuses as a JavaScript module, worst first.
func statusesModule() []byte {
	worstFirst := health.Statuses
	slices.Reverse(worstFirst[:])
	table, _ := json.Marshal(worstFirst)
	return slices.Concat([]byte("export default "), table)
}

func serveEmbedded(kind, file string) http.Handler {
	text, err := web.ReadFile("web/" + file)
	if err != nil {
		panic(err)
	}
	return serveAsset(kind, text)
}

func serveAsset(kind string, text []byte) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		h := w.Header()
		h.Set("Content-Type", kind+"; charset=utf-8")
		h.Set("Content-Length", strconv.Itoa(len(text)))
		h.Set("Cache-Control", "no-cache") // assets change with each version
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("X-Content-Type-Options", "nosniff")
		_, _ = w.Write(text)
	})
}

// feed is a JSON document that is streamed to the dashboard. It is polled once for all viewers.
type feed struct {
	eventName string
	load      func(context.Context) (any, error)

	mu        sync.Mutex
	expiresAt time.Time // when encoded expires
	encoded   []byte
	preview   []byte // sent to a new viewer before encoded, if that is large
}

// poll returns the feed's JSON, reloading it if the cached copy has expired.
func (s *feed) poll(ctx context.Context) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	start := time.Now()
	if start.Before(s.expiresAt) || ctx.Err() != nil {
		return s.encoded
	}
	ctx, cancel := context.WithTimeout(ctx, groupsTimeout)
	defer cancel()
	value, err := s.load(ctx)
	delay := pollCostFactor * time.Since(start)
	if err != nil { // the time was spent waiting, not working, so do not back off
		value, delay = map[string]string{"error": err.Error()}, 0
	}
	s.encoded, _ = json.Marshal(value)
	s.preview = nil
	if all, ok := value.(*report.List); ok && len(all.Groups) > previewRows {
		s.preview, _ = json.Marshal(newGroupsPreview(all))
	}
	s.expiresAt = time.Now().Add(min(max(minPollInterval, delay), maxPollInterval))
	return s.encoded
}

// lastPreview returns the least healthy groups and the status counts from the last poll, or nil if the full list of
// groups is small.
func (s *feed) lastPreview() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.preview
}

// groupsPreview holds the groups that the dashboard shows first, and the number of groups with each status.
type groupsPreview struct {
	report.List
	Counts map[string]int `json:"counts"`
}

// newGroupsPreview selects the previewRows least healthy groups, in the dashboard's order.
func newGroupsPreview(all *report.List) groupsPreview {
	preview := groupsPreview{*all, map[string]int{}}
	sorted := make([]*report.GroupSummary, len(all.Groups))
	for i := range all.Groups {
		sorted[i] = &all.Groups[i]
		preview.Counts[all.Groups[i].Status]++
	}
	slices.SortStableFunc(sorted, report.WorstFirst)

	preview.Groups = make([]report.GroupSummary, previewRows)
	for i := range preview.Groups {
		preview.Groups[i] = *sorted[i]
	}
	preview.More += len(all.Groups) - previewRows
	return preview
}

// prefetch polls the feeds while the browser is still loading the dashboard.
func (s *Server) prefetch() {
	for _, f := range s.feeds {
		f.poll(s.ctx)
	}
	time.AfterFunc(maxPollInterval, s.dropCachedFeeds) // in case no viewer connects
}

// removeViewer frees a viewer slot.
func (s *Server) removeViewer() {
	<-s.viewerSlots
	s.dropCachedFeeds()
}

// dropCachedFeeds frees the cached documents, which may be large, if there are no viewers.
func (s *Server) dropCachedFeeds() {
	if len(s.viewerSlots) > 0 {
		return
	}
	for _, f := range s.feeds {
		f.mu.Lock()
		f.expiresAt = time.Time{}
		f.encoded = nil
		f.preview = nil
		f.mu.Unlock()
	}
}

// streamEvents handles GET /live. It sends each feed as a server-sent event, at first and whenever it changes.
func (s *Server) streamEvents(w http.ResponseWriter, r *http.Request) {
	// Other origins could not read the stream, but could use up the viewer slots.
	if site := r.Header.Get("Sec-Fetch-Site"); site != "" && site != "same-origin" && site != "none" {
		http.Error(w, "/live does not accept cross-origin requests", http.StatusForbidden)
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
	case s.viewerSlots <- struct{}{}:
		defer s.removeViewer()
	default:
		send("full", []byte("1"))
		return
	}
	seen, lastSent := make([][]byte, len(s.feeds)), time.Now()
	ticker := time.NewTicker(minPollInterval)
	defer ticker.Stop()
	for {
		for i, f := range s.feeds {
			// Use the server's context: the result is shared with viewers that may outlast this one.
			current := f.poll(s.ctx)
			if bytes.Equal(current, seen[i]) {
				continue
			}
			if preview := f.lastPreview(); seen[i] == nil && preview != nil {
				if !send("first", preview) || !s.waitConnected(r, time.After(previewDelay)) {
					return
				}
			}
			if !send(f.eventName, current) {
				return
			}
			seen[i], lastSent = current, time.Now()
		}
		if time.Since(lastSent) >= keepAliveInterval {
			if !send("alive", []byte("1")) {
				return
			}
			lastSent = time.Now()
		}
		if !s.waitConnected(r, ticker.C) {
			return
		}
	}
}

// waitConnected waits for until. It returns false if the viewer disconnects or the server shuts down first.
func (s *Server) waitConnected(r *http.Request, until <-chan time.Time) bool {
	select {
	case <-until:
		return true
	case <-r.Context().Done():
	case <-s.ctx.Done():
	}
	return false
}
