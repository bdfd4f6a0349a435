package main

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// getHealth returns the status code of a health endpoint and its failing checks.
func getHealth(t *testing.T, s *daemon.Sidecar, route string) (code int, failing []string) {
	t.Helper()
	var got struct{ Checks []admin.Check }
	code = cmdtest.GetJSON(t, "http://"+s.Status().HTTP+route, &got)
	for _, c := range got.Checks {
		if !c.OK {
			failing = append(failing, c.Name)
		}
	}
	return code, failing
}

// hasMetric reports whether the sidecar's metrics contain line.
func hasMetric(t *testing.T, s *daemon.Sidecar, line string) bool {
	t.Helper()
	resp, err := cmdtest.HTTP(t).Get("http://" + s.Status().HTTP + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Contains(string(text), "\n"+line+"\n")
}

// servesData checks that a sidecar without a reachable coordinator stays ready and can produce and fetch.
func servesData(t *testing.T, s *daemon.Sidecar) {
	t.Helper()
	cmdtest.Produce(t, s.Addr(), "data", 7, 1)
	ctx, cancel := context.WithTimeout(context.Background(), wait.Timeout)
	defer cancel()
	client := cmdtest.Client(t, s.Addr(), kgo.ConsumeTopics("data"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	defer client.Close()
	fetches := client.PollRecords(ctx, 1)
	if err := fetches.Err(); err != nil || fetches.NumRecords() != 1 || string(fetches.Records()[0].Value) != "7" {
		t.Errorf("read %v %v", fetches.Records(), err)
	}
	for _, route := range []string{"/startup", "/livez", "/readyz"} {
		if code, failing := getHealth(t, s, route); code != 200 {
			t.Errorf("%s: %d, failing %v", route, code, failing)
		}
	}
}

func TestSidecarWithoutPeersServesData(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		noPeers := []string{"--cluster", "c", "--join", cmdtest.ClosedAddr}
		_, s := run(t, t.TempDir(), kafka.Addrs(), noPeers...)
		servesData(t, s)
		if _, failing := getHealth(t, s, "/readyz"); !slices.Equal(failing, []string{"coordinator"}) {
			t.Errorf("/readyz: failing checks %v, want only coordinator", failing)
		}
		if !hasMetric(t, s, `offset_sidecar_ready{check="coordinator"} 0`) || !hasMetric(t, s, `offset_sidecar_ready{check="upstream"} 1`) {
			t.Error("offset_sidecar_ready does not match /readyz")
		}
		_, strict := run(t, t.TempDir(), kafka.Addrs(), append(noPeers, "--strict-ready")...)
		wait.For(t, "the upstream", func() bool {
			_, failing := getHealth(t, strict, "/readyz")
			return !slices.Contains(failing, "upstream")
		})
		if code, failing := getHealth(t, strict, "/readyz"); code != 503 || !slices.Equal(failing, []string{"coordinator"}) {
			t.Errorf("with --strict-ready: %d, failing %v", code, failing)
		}
		if code, _ := getHealth(t, strict, "/livez"); code != 200 {
			t.Errorf("/livez with --strict-ready: %d", code)
		}
	})
}

func TestLostUpstreamIsReported(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--strict-ready")
		wait.For(t, "ready", func() bool { code, _ := getHealth(t, s, "/readyz"); return code == 200 })
		kafka.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond) // let a client notice the outage first
		defer cancel()
		_, _ = kadm.NewClient(cmdtest.Client(t, s.Addr())).ListTopics(ctx)
		wait.For(t, "not ready", func() bool {
			code, failing := getHealth(t, s, "/readyz")
			return code == 503 && slices.Equal(failing, []string{"upstream"})
		})
	})
}

// open starts a sidecar in the cluster "c". Closing it does not notify its peers.
func open(t *testing.T, upstreams []string, join string) *daemon.Sidecar {
	t.Helper()
	config, err := settings.Load("run", []settings.Source{settings.MapSource(map[string]string{"data-dir": t.TempDir(),
		"join": join, "cluster": "c", "upstream": strings.Join(upstreams, ","),
		"listen": "127.0.0.1:0", "http": "127.0.0.1:0", "admin": "off", "gossip": "127.0.0.1:0", "peer": "127.0.0.1:0"})})
	if err != nil {
		t.Fatal(err)
	}
	config.Net = memnet.Net(t)
	s, err := daemon.Open(config, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// Two sidecars have no failover: when the voter dies, group requests block but data is still served.
func TestTheSecondOfTwoSidecarsServesDataWithoutTheFirst(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		first := open(t, kafka.Addrs(), "")
		second := open(t, kafka.Addrs(), first.Status().Gossip)
		cmdtest.Produce(t, second.Addr(), "t", 7, 1)
		cmdtest.CommitAndFetch(t, second.Addr(), "g", "t", 1)
		if code, failing := getHealth(t, second, "/readyz"); code != 200 || failing != nil {
			t.Errorf("with both: %d, failing %v", code, failing)
		}
		if err := first.Close(); err != nil {
			t.Error(err)
		}
		servesData(t, second)
	})
}
