package admin_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/health"
)

func getAs(t *testing.T, url string, header ...string) (*http.Response, string) {
	t.Helper()
	req, err := http.NewRequest("GET", url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, string(body)
}

// The dashboard is small and self-contained, and never builds HTML from names.
func TestRootServesDashboardToBrowsersAndIndexToOthers(t *testing.T) {
	_, base := serve(t, healthy())
	if _, body := getAs(t, base+"/"); !strings.Contains(body, "\n/groups\n") || strings.Contains(body, "<") {
		t.Errorf("%s", body)
	}
	resp, page := getAs(t, base+"/", "Accept", "text/html,application/xhtml+xml,*/*;q=0.8")
	if policy := resp.Header.Get("Content-Security-Policy"); !strings.HasPrefix(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
		t.Errorf("%s", policy)
	}
	files, err := os.ReadDir("web")
	if err != nil {
		t.Fatal(err)
	}
	size, named := len(page), regexp.MustCompile(`"(/dashboard[^"]+)"`).FindAllStringSubmatch(page, -1)
	preloaded := map[string]bool{}
	for _, match := range named {
		preloaded[match[1]] = true
	}
	for _, file := range files {
		at := "/dashboard/" + file.Name()
		switch file.Name() {
		case "dashboard.html":
			continue
		case "dashboard.css", "dashboard.js":
			at = "/" + file.Name()
		}
		resp, part := getAs(t, base+at)
		if resp.StatusCode != 200 || resp.Header.Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("%s: %d %v", at, resp.StatusCode, resp.Header)
		}
		size += len(part)
		for _, other := range regexp.MustCompile(`(?m)^import .* from '(.*)'$`).FindAllStringSubmatch(part, -1) {
			if preloaded[at] && !preloaded[strings.Replace(other[1], "./", "/dashboard/", 1)] { // otherwise it costs an extra round trip
				t.Errorf("the HTML does not preload %s, which %s imports", other[1], at)
			}
		}
		part = strings.ReplaceAll(part, "http://www.w3.org/2000/svg", "") // an XML namespace, never fetched
		if found := regexp.MustCompile(`innerHTML|insertAdjacent|document\.write|https?://|@import|url\(`).FindString(part); found != "" {
			t.Errorf("%s contains forbidden %s", at, found)
		}
	}
	if size < 10_000 || size > 90_000 {
		t.Errorf("the dashboard is %d bytes, want 10,000 to 90,000", size)
	}
}

func TestDashboardStreamRejectsOtherOrigins(t *testing.T) {
	_, base := serve(t, healthy())
	for _, site := range []string{"cross-site", "same-site"} { // for example, another port on this machine
		if resp, _ := getAs(t, base+"/live", "Sec-Fetch-Site", site); resp.StatusCode != 403 {
			t.Errorf("%s: %d", site, resp.StatusCode)
		}
	}
}

// events returns a viewer's events, each as "event: data".
func events(t *testing.T, conn net.Conn) <-chan string {
	t.Helper()
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	if kind := resp.Header.Get("Content-Type"); resp.StatusCode != 200 || kind != "text/event-stream" {
		t.Errorf("%d %s", resp.StatusCode, kind)
	}
	stream := make(chan string, 100)
	go func() {
		defer close(stream)
		event := ""
		for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
			if name, found := strings.CutPrefix(lines.Text(), "event: "); found {
				event = name
			} else if data, found := strings.CutPrefix(lines.Text(), "data: "); found {
				stream <- event + ": " + data
			}
		}
	}()
	return stream
}

func TestDashboardStreamsChangesAndIdlesWithoutViewers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := pipeListener{accepted: make(chan net.Conn), closed: make(chan struct{})}
		var polls atomic.Int64
		var degraded atomic.Bool
		probe := healthy()
		probe.Overview = func() any {
			polls.Add(1)
			return map[bool]string{false: "healthy", true: "degraded"}[degraded.Load()]
		}
		probe.Groups = func(context.Context) (*report.List, error) {
			if degraded.Load() {
				return nil, errors.New("no active sidecar")
			}
			return &report.List{}, nil
		}
		s := admin.Serve(nil, l, probe, slog.New(slog.DiscardHandler))
		defer s.Close()
		time.Sleep(time.Hour)
		if n := polls.Load(); n != 0 {
			t.Errorf("%d polls without a viewer", n)
		}
		expect := func(stream <-chan string, want ...string) {
			t.Helper()
			synctest.Wait()
			for _, text := range want {
				select {
				case got := <-stream:
					if !strings.HasPrefix(got, text) {
						t.Errorf("got event %s, want %s", got, text)
					}
				default:
					t.Errorf("missing event %s", text)
				}
			}
			if len(stream) > 0 {
				t.Errorf("unexpected event %s", <-stream)
			}
		}
		first, second := l.request(t, "/live"), l.request(t, "/live")
		defer second.Close()
		one, other := events(t, first), events(t, second)
		expect(one, `sidecars: "healthy"`, `groups: {`)
		expect(other, `sidecars: "healthy"`, `groups: {`)
		time.Sleep(9500 * time.Millisecond)
		expect(one)
		if n := polls.Load(); n > 10 {
			t.Errorf("%d polls for two viewers in 10 s", n)
		}
		degraded.Store(true)
		time.Sleep(2 * time.Second)
		expect(one, `sidecars: "degraded"`, `groups: {"error":"no active sidecar"}`)
		expect(other, `sidecars: "degraded"`, `groups: {"error":"no active sidecar"}`)
		time.Sleep(11 * time.Second)
		expect(one, "alive: ")
		first.Close()
		second.Close()
		synctest.Wait()
		before := polls.Load()
		time.Sleep(time.Hour)
		if n := polls.Load() - before; n != 0 {
			t.Errorf("%d polls after the last viewer left", n)
		}
	})
}

func TestDashboardDataIsPrefetched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := pipeListener{accepted: make(chan net.Conn), closed: make(chan struct{})}
		var polls atomic.Int64
		probe := healthy()
		probe.Overview = func() any { return "healthy" }
		probe.Groups = func(context.Context) (*report.List, error) {
			polls.Add(1)
			time.Sleep(100 * time.Millisecond)
			return &report.List{}, nil
		}
		s := admin.Serve(nil, l, probe, slog.New(slog.DiscardHandler))
		defer s.Close()
		page := l.request(t, "/", "Accept: text/html")
		resp, err := http.ReadResponse(bufio.NewReader(page), nil)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, resp.Body)
		page.Close()
		time.Sleep(200 * time.Millisecond)
		start, live := time.Now(), l.request(t, "/live")
		stream := events(t, live)
		<-stream
		if got := <-stream; !strings.HasPrefix(got, "groups: ") || time.Since(start) > 0 || polls.Load() != 1 {
			t.Errorf("%s after %v, %d polls", got, time.Since(start), polls.Load())
		}
		live.Close()
		time.Sleep(time.Hour)
		if n := polls.Load(); n > 2 {
			t.Errorf("%d polls without a viewer", n)
		}
	})
}

func TestDashboardSendsLeastHealthyGroupsFirst(t *testing.T) {
	probe := healthy()
	probe.Groups = func(context.Context) (*report.List, error) {
		all := &report.List{More: 5}
		for i := range 1000 {
			all.Groups = append(all.Groups, report.GroupSummary{Summary: group.Summary{Group: fmt.Sprint("g", i)},
				Status: map[int]string{700: "stalled", 300: "unread", 900: "stalled", 20: ""}[i]})
			if i%2 == 1 {
				all.Groups[i].Status = "idle"
			}
			if i == 997 {
				all.Groups[i].Activity = &health.Activity{Blocked: &health.Blocked{CrashLoop: true}}
			}
			if i == 999 {
				all.Groups[i].Refused = &report.Refusal{}
			}
		}
		all.SetStatuses()
		return all, nil
	}
	l := pipeListener{accepted: make(chan net.Conn), closed: make(chan struct{})}
	s := admin.Serve(nil, l, probe, slog.New(slog.DiscardHandler))
	defer s.Close()
	conn := l.request(t, "/live")
	defer conn.Close()
	stream := events(t, conn)
	<-stream
	var first struct {
		Groups []report.GroupSummary
		Counts map[string]int
		More   int
	}
	if text, found := strings.CutPrefix(<-stream, "first: "); !found || json.Unmarshal([]byte(text), &first) != nil {
		t.Fatal(text)
	}
	var names []string
	for _, g := range first.Groups {
		names = append(names, g.Group)
	}
	if got := strings.Join(names[:6], " "); got != "g997 g999 g700 g900 g300 g1" || len(names)+first.More != 1005 ||
		first.Counts["stalled"] != 2 || first.Counts["idle"] != 498 || first.Counts["refused"] != 1 ||
		first.Counts[""] != 497 || first.Counts["crashing"] != 1 {
		t.Errorf("%s %d %v", got, first.More, first.Counts)
	}
}

func TestDashboardStreamsAreLimitedAndCloseWithServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := pipeListener{accepted: make(chan net.Conn), closed: make(chan struct{})}
		probe := healthy()
		probe.Overview = func() any { return "healthy" }
		probe.Groups = func(context.Context) (*report.List, error) { return &report.List{}, nil }
		s := admin.Serve(nil, l, probe, slog.New(slog.DiscardHandler))
		var all []<-chan string
		for range admin.MaxViewers {
			conn := l.request(t, "/live")
			defer conn.Close()
			all = append(all, events(t, conn))
			synctest.Wait()
		}
		late := l.request(t, "/live")
		defer late.Close()
		if got := <-events(t, late); got != "full: 1" {
			t.Errorf("%s", got)
		}
		_ = late.Close()
		start := time.Now()
		s.Close()
		if took := time.Since(start); took >= time.Second {
			t.Errorf("Close took %v", took)
		}
		for _, stream := range all {
			for range stream { // until it is closed
			}
		}
	})
}
