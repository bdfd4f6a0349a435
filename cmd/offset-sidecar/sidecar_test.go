package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func sameSet(t *testing.T, got []string, from, count int) {
	t.Helper()
	seen := map[string]int{}
	for _, v := range got {
		seen[v]++
	}
	for i := range count {
		if seen[strconv.Itoa(from+i)] != 1 {
			t.Errorf("record %d was read %d times", from+i, seen[strconv.Itoa(from+i)])
		}
	}
	if len(got) != count {
		t.Errorf("got %d records, want %d", len(got), count)
	}
}

func TestConsumerResumesAtItsCommitAfterARestartOfTheSidecar(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka, dir := cmdtest.Kafka(t, "", devkafka.DataLimit), t.TempDir()
		i, s := run(t, dir, kafka.Addrs(), "--upstream-offsets", "off")
		cmdtest.Produce(t, s.Addr(), "numbers", 0, 20)
		sameSet(t, cmdtest.Consume(t, s.Addr(), "numbers", "readers", 20), 0, 20)
		i.Stop(t)

		_, s = run(t, dir, kafka.Addrs(), "--upstream-offsets", "off")
		cmdtest.Produce(t, s.Addr(), "numbers", 20, 10)
		sameSet(t, cmdtest.Consume(t, s.Addr(), "numbers", "readers", 10), 20, 10)

		// The upstream cluster has not seen the group.
		groups, err := kadm.NewClient(cmdtest.Client(t, kafka.Addrs()[0])).ListGroups(context.Background())
		if err != nil || len(groups) != 0 {
			t.Errorf("groups upstream: %v %v", groups.Groups(), err)
		}
	})
}

// Once the broker ids are known, groups and offsets work without a broker, even after the sidecar restarts.
func TestGroupsWorkWhileEveryBrokerIsDown(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka, dir := cmdtest.Kafka(t, "", devkafka.DataLimit), t.TempDir()
		i, s := run(t, dir, kafka.Addrs(), "--max-drain", "100ms") // limits the wait for the final mirror write
		cmdtest.Produce(t, s.Addr(), "t", 0, 10)
		cmdtest.CommitAndFetch(t, s.Addr(), "g", "t", 3)
		addrs := kafka.Addrs()
		kafka.Close()
		cmdtest.CommitAndFetch(t, s.Addr(), "g", "t", 5, asCommand)
		i.Stop(t)
		_, s = run(t, dir, addrs, "--max-drain", "100ms")
		cmdtest.CommitAndFetch(t, s.Addr(), "g", "t", 7, asCommand)
	})
}

func TestThreeSidecarsRunInOneProcess(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		for range 3 {
			_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off") // or the first would claim the group
			cmdtest.Produce(t, s.Addr(), "shared", 0, 1)
			offsets := cmdtest.Consume(t, s.Addr(), "shared", "same-group", 1)
			if len(offsets) != 1 {
				t.Error(offsets)
			}
		}
	})
}

// The benchmark (e2e/bench -only start) measures how long the start takes.
func TestReadyWaitsForNeitherUpstreamNorElectionTimeout(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		silent, err := memnet.Net(t).Listen("tcp", "127.0.0.1:0") // the kernel accepts connections, and nothing responds
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()
		began := time.Now()
		i, _ := run(t, t.TempDir(), []string{silent.Addr().String()}, "--raft-timeout", "1m", "--max-drain", "100ms")
		if took := time.Since(began); took >= 30*time.Second { // --raft-timeout cannot be set above wait.Timeout
			t.Errorf("ready after %v, so it waited for a timeout", took)
		}
		i.Stop(t)
	})
}

func TestReadyLineHasEveryAddress(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		i, s := run(t, t.TempDir(), []string{"127.0.0.1:1"})
		var line map[string]any
		for text := range strings.Lines(i.Stderr.String()) {
			if strings.Contains(text, `"msg":"ready"`) {
				if err := json.Unmarshal([]byte(text), &line); err != nil {
					t.Fatal(err)
				}
			}
		}
		if line == nil {
			t.Fatalf("no ready line in\n%s", i.Stderr.String())
		}
		for key, want := range map[string]string{"listen": s.Addr(), "http": s.Status().HTTP, "admin": s.Status().Admin,
			"upstream": "127.0.0.1:1", "cluster": "default"} {
			if line[key] != want {
				t.Errorf("%s is %v, want %s", key, line[key], want)
			}
		}
		if dir, _ := line["data_dir"].(string); !filepath.IsAbs(dir) {
			t.Errorf("data_dir is %v", line["data_dir"])
		}
	})
}

// An unreachable upstream cluster is reported, but does not make the sidecar unready.
func TestHealthAndStatusWithoutAnUpstream(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		_, s := run(t, t.TempDir(), []string{"127.0.0.1:1"})
		for _, page := range []string{"/startup", "/livez", "/readyz"} {
			var got struct{ Status string }
			if code := cmdtest.GetJSON(t, "http://"+s.Status().HTTP+page, &got); code != 200 || got.Status != "ok" {
				t.Errorf("%s: %d %+v", page, code, got)
			}
		}
		var status status.Sidecar
		if code := cmdtest.GetJSON(t, "http://"+s.Status().Admin+"/status", &status); code != 200 || !status.Active ||
			status.Listen != s.Addr() || status.Term == 0 {
			t.Errorf("%d %+v", code, status)
		}
		resp, err := cmdtest.HTTP(t).Get("http://" + s.Status().HTTP + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if text, _ := io.ReadAll(resp.Body); !strings.Contains(string(text), "offset_sidecar_active 1\n") {
			t.Errorf("%s", text)
		}
	})
}

// The last commit and LeaveGroup of a consumer come after SIGTERM.
func TestDrainServesClientsUntilTheyDisconnect(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		i, s := run(t, t.TempDir(), kafka.Addrs())
		cmdtest.Produce(t, s.Addr(), "t", 0, 3)
		ctx := context.Background()
		client := cmdtest.Client(t, s.Addr(), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit(),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		for n := 0; n < 3; {
			fetches := client.PollFetches(ctx)
			if err := fetches.Err(); err != nil {
				t.Fatal(err)
			}
			n += fetches.NumRecords()
		}
		i.Terminate()
		wait.For(t, "draining", func() bool { return s.Status().Draining })
		var got struct{ Status string }
		if code := cmdtest.GetJSON(t, "http://"+s.Status().HTTP+"/readyz", &got); code != 503 {
			t.Errorf("/readyz while stopping: %d", code)
		}
		if err := client.CommitUncommittedOffsets(ctx); err != nil {
			t.Errorf("the last commit: %v", err)
		}
		if err := client.LeaveGroupContext(ctx); err != nil {
			t.Errorf("leaving: %v", err)
		}
		client.Close()
		i.Stop(t)
		if strings.Contains(i.Stderr.String(), "--max-drain expired") {
			t.Errorf("clients were cut off\n%s", i.Stderr.String())
		}
	})
}

func TestStoppingSidecarCutsClientsOffAfterMaxDrain(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		i, s := run(t, t.TempDir(), kafka.Addrs(), "--max-drain", "50ms")
		conn, err := memnet.Net(t).Connect(t.Context(), "tcp", s.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		wait.For(t, "the connection", func() bool { return s.Status().Metrics["offset_sidecar_connections"] == 1 })
		i.Stop(t)
		if !strings.Contains(i.Stderr.String(), "--max-drain expired") {
			t.Errorf("the log does not report the closed connections\n%s", i.Stderr.String())
		}
	})
}

func TestSecondSignalExitsImmediately(t *testing.T) {
	i, s := run(t, t.TempDir(), []string{"127.0.0.1:1"})
	conn, err := net.Dial("tcp", s.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	wait.For(t, "the connection", func() bool { return s.Status().Metrics["offset_sidecar_connections"] == 1 })
	i.Terminate()
	wait.For(t, "draining", func() bool { return s.Status().Draining })
	i.Signals <- syscall.SIGTERM // a duplicate, as timeout(1) sends
	time.Sleep(daemon.DuplicateSignalWindow)
	i.Signals <- syscall.SIGTERM
	if code := i.Wait(t); code != exit.Failed {
		t.Errorf("exit code %d", code)
	}
	conn.Close() // Exit is stubbed, so let Run return
	if code := i.Wait(t); code != 0 {
		t.Errorf("exit code %d", code)
	}
}

// An unusable directory fails startup with one line that names it, before anything is bound or changed.
func TestUnusableDataDirectoriesAreReported(t *testing.T) {
	occupied := t.TempDir()
	run(t, occupied, []string{"127.0.0.1:1"})
	file := cmdtest.File(t, "file", "x")
	newer := t.TempDir()
	i, _ := run(t, newer, []string{"127.0.0.1:1"})
	i.Stop(t)
	if err := os.WriteFile(filepath.Join(newer, "FORMAT"), []byte("offset-sidecar store 99\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		dir  string
		want string
	}{
		"locked":   {occupied, "in use"},
		"newer":    {newer, "newer"},
		"a file":   {file, "not a directory"},
		"below it": {filepath.Join(file, "sub"), "not a directory"},
	} {
		t.Run(name, func(t *testing.T) {
			code, _, stderr := call(t, nil, ephemeral("run", "--upstream", "127.0.0.1:1", "--data-dir", c.dir)...)
			last := stderr[strings.LastIndex(strings.TrimSpace(stderr), "\n")+1:]
			if code != exit.Failed || !strings.Contains(last, "--data-dir") || !strings.Contains(last, c.dir) || !strings.Contains(last, c.want) {
				t.Errorf("%d %s", code, stderr)
			}
		})
	}
}

// dev --data-dir keeps topics and offsets. This test uses real sockets.
func TestDevKeepsItsTopicsAndOffsets(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	i := start(t, nil, ephemeral("dev", "--data-dir", dir)...)
	s := i.Sidecar(t)
	cmdtest.Produce(t, s.Addr(), "kept", 0, 5)
	sameSet(t, cmdtest.Consume(t, s.Addr(), "kept", "g", 5), 0, 5)
	i.Stop(t)
	if !strings.Contains(i.Stdout.String(), "bootstrap.servers = "+s.Addr()) || !strings.Contains(i.Stdout.String(), dir) {
		t.Errorf("unexpected output:\n%s", i.Stdout.String())
	}

	i = start(t, nil, ephemeral("dev", "--data-dir", dir)...)
	s = i.Sidecar(t)
	cmdtest.Produce(t, s.Addr(), "kept", 5, 5)
	sameSet(t, cmdtest.Consume(t, s.Addr(), "kept", "g", 5), 5, 5)
}

// dev can serve as the upstream cluster of other sidecars, which import its groups' offsets and mirror their commits to
// it.
func TestDevIsAnUpstreamForOtherSidecars(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		dev := start(t, nil, ephemeral("dev")...).Sidecar(t)
		cmdtest.Produce(t, dev.Addr(), "t", 0, 1)
		cmdtest.CommitAndFetch(t, dev.Addr(), "g", "t", 3)
		i, sidecar := run(t, t.TempDir(), []string{dev.Addr()})
		has := func(s *daemon.Sidecar, want int64) {
			t.Helper()
			client := cmdtest.Client(t, s.Addr())
			defer client.Close()
			var all kadm.OffsetResponses
			wait.For(t, "the sidecar responds", func() (responded bool) { // this client does not retry while the sidecar has no broker metadata yet
				var err error
				all, err = kadm.NewClient(client).FetchOffsets(t.Context(), "g")
				return err == nil
			})
			if o, _ := all.Lookup("t", 0); o.At != want {
				t.Errorf("offset is %d, want %d", o.At, want)
			}
		}
		has(sidecar, 3)
		cmdtest.CommitAndFetch(t, sidecar.Addr(), "g", "t", 7)
		i.Stop(t)
		has(dev, 7)
	})
}

func TestDevInMemoryLeavesNothingBehind(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		home := t.TempDir()
		i := start(t, []string{"HOME=" + home}, ephemeral("dev")...)
		s := i.Sidecar(t)
		cmdtest.Produce(t, s.Addr(), "t", 0, 1)
		sameSet(t, cmdtest.Consume(t, s.Addr(), "t", "g", 1), 0, 1)
		i.Stop(t)
		err := filepath.WalkDir(home, func(path string, _ fs.DirEntry, err error) error {
			if path != home {
				return fmt.Errorf("%s was written", path)
			}
			return err
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			t.Error(err)
		}
	})
}
