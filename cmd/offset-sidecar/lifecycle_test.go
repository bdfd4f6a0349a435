package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

func TestWaitReturnsWhenTheSidecarIsReady(t *testing.T) {
	requests := 0
	health := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests++; requests < 3 || r.URL.Path != "/readyz" {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	addr := health.Listener.Addr().String()
	if code, _, stderr := call(t, nil, "wait", "--http", addr); code != exit.OK || requests != 3 || stderr != "" {
		t.Errorf("exit code %d after %d requests: %s", code, requests, stderr)
	}
	health.Close()
	if code, _, stderr := call(t, nil, "wait", "--http", addr, "--timeout", "0s"); code != exit.Failed ||
		!strings.Contains(stderr, addr+" is not ready") {
		t.Errorf("with no server: %d %s", code, stderr)
	}
	i := start(t, nil, standaloneArgs(t)...)
	if code, _, stderr := call(t, nil, "wait", "--timeout", "0s", "--http", i.Sidecar(t).Status().HTTP); code != exit.OK {
		t.Errorf("%d %s", code, stderr)
	}
}

// While a client is connected, the sidecar keeps serving it and shutdown waits.
func TestShutdownReturnsWhenTheSidecarHasStopped(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		i := start(t, nil, standaloneArgs(t)...)
		s := i.Sidecar(t)
		conn, err := memnet.Net(t).Connect(t.Context(), "tcp", s.Addr())
		if err != nil {
			t.Fatal(err)
		}
		wait.For(t, "the connection", func() bool { return s.Status().Metrics["offset_sidecar_connections"] == 1 })
		shutdown := start(t, nil, "shutdown", "--admin", s.Status().Admin)
		wait.For(t, "draining", func() bool { return s.Status().Draining })
		if !shutdown.IsRunning() {
			t.Fatalf("shutdown exited with %d while a client was connected", shutdown.Wait(t))
		}
		conn.Close()
		if code := shutdown.Wait(t); code != exit.OK || shutdown.Stdout.String() != "stopped\n" {
			t.Errorf("%d %s%s", code, shutdown.Stdout.String(), shutdown.Stderr.String())
		}
		i.AwaitCleanExit(t) // without a signal
		if code, _, stderr := call(t, nil, "shutdown", "--admin", s.Status().Admin); code != exit.Failed ||
			!strings.Contains(stderr, "cannot reach a sidecar") {
			t.Errorf("a second time: %d %s", code, stderr)
		}
	})
}

func TestQuitQuitQuitStopsSidecarOnlyIfEnabled(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		for _, allowed := range []bool{false, true} {
			args := standaloneArgs(t)
			if allowed {
				args = append(args, "--quitquitquit")
			}
			i := start(t, nil, args...)
			s := i.Sidecar(t)
			resp, err := cmdtest.HTTP(t).Post("http://"+s.Status().Admin+"/quitquitquit", "", nil)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if want := map[bool]int{false: 403, true: 200}[allowed]; resp.StatusCode != want {
				t.Errorf("allowed: %v, status %d", allowed, resp.StatusCode)
			}
			if allowed {
				i.AwaitCleanExit(t) // without a signal
			}
			i.Stop(t)
		}
	})
}

func TestHandoverDistinguishesRoleFromGroups(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		i := start(t, nil, standaloneArgs(t)...)
		s := i.Sidecar(t)
		code, out, stderr := call(t, nil, "handover", "--admin", s.Status().Admin)
		if code != exit.OK || !strings.Contains(out, "no other sidecar") || s.Status().Draining {
			t.Errorf("without peers: %d %s%s", code, out, stderr)
		}
		for _, args := range [][]string{{"handover", "--execute"}, {"handover", "--bootstrap", "127.0.0.1:1"},
			{"handover", "orders", "--admin", "127.0.0.1:1"}} {
			if code, _, stderr := call(t, nil, args...); code != exit.Usage || !strings.Contains(stderr, "GROUP") {
				t.Errorf("%v: %d %s", args, code, stderr)
			}
		}
	})
}
