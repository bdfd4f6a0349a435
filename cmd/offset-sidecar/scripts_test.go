package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/migrate"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// documentOf waits for a command with -o json, checks its exit code, and returns its one document.
func documentOf[T any](t *testing.T, i *sidecartest.Invocation, wantCode int) (document T) {
	t.Helper()
	code := i.Wait(t)
	if err := json.Unmarshal([]byte(i.Stdout.String()), &document); err != nil || code != wantCode {
		t.Fatalf("got exit code %d and %v, want %d:\n%s%s", code, err, wantCode, i.Stdout.String(), i.Stderr.String())
	}
	return document
}

func expectKey(t *testing.T, i *sidecartest.Invocation, wantCode int, key string, want any) {
	t.Helper()
	if got := documentOf[map[string]any](t, i, wantCode)[key]; got != want {
		t.Errorf("%s is %v, want %v:\n%s", key, got, want, i.Stdout.String())
	}
}

func TestStatusCheckFailsWithoutAQuorum(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 3)
		survivor := cluster.Active()
		expectKey(t, survivor.Command("status", "--check", "-o", "json"), exit.OK, "health", "ok")

		for _, pod := range cluster.Running() {
			if pod != survivor {
				pod.Kill()
			}
		}
		wait.For(t, "the loss is noticed", func() bool { return strings.Contains(survivor.Output("status"), "no active sidecar") })
		expectKey(t, survivor.Command("status", "-o", "json"), exit.OK, "health", "trouble")
		expectKey(t, survivor.Command("status", "--check", "-o", "json"), exit.Trouble, "health", "trouble")
		if i := survivor.Command("status", "--check"); i.Wait(t) != exit.Trouble || !strings.Contains(i.Stderr.String(), "no sidecar is active") {
			t.Errorf("the table ends with %q", i.Stderr.String())
		}
	})
}

func TestGroupChecksFailOnlyForTrouble(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
		cmdtest.FillTopic(t, broker, "t")
		_, s := run(t, t.TempDir(), []string{broker})
		expect := func(args string, wantCode int, want string) {
			t.Helper()
			i := start(t, nil, strings.Fields("groups "+args+" -o json")...)
			for i.IsRunning() {
				time.Sleep(time.Second)
			}
			expectKey(t, i, wantCode, "health", want)
		}

		admin := " --admin " + s.Status().Admin
		cmdtest.Commit(t, s.Addr(), "t", 10, "done")
		time.Sleep(3 * time.Minute)
		expect("list --check"+admin, exit.OK, "ok")

		cmdtest.Commit(t, s.Addr(), "t", 4, "unread")
		time.Sleep(3 * time.Minute)
		for _, at := range []string{admin, " --bootstrap " + s.Addr()} {
			expect("list"+at, exit.OK, "trouble")
			expect("list --check"+at, exit.Trouble, "trouble")
			expect("explain unread --check"+at, exit.Trouble, "trouble")
			expect("explain done --check"+at, exit.OK, "ok")
		}

		cmdtest.Commit(t, broker, "t", 4, "direct")
		expect("list --bootstrap "+broker, exit.OK, "unknown")
		expect("list --check --bootstrap "+broker, exit.Trouble, "trouble")
	})
}

func TestWaitAcceptsTheAdminAddress(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		_, ready := run(t, t.TempDir(), cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs())
		if code, _, stderr := call(t, nil, "wait", "--admin", ready.Status().Admin); code != exit.OK {
			t.Errorf("exit code %d: %s", code, stderr)
		}

		_, unready := run(t, t.TempDir(), []string{cmdtest.ClosedAddr}, "--strict-ready")
		expectError(t, nil, exit.Failed, "is not ready", "wait", "--timeout", "1s", "--admin", unready.Status().Admin)
		expectError(t, nil, exit.Failed, "cannot reach a sidecar", "wait", "--timeout", "1s", "--admin", cmdtest.ClosedAddr)
		expectError(t, nil, exit.Usage, "contradicts", "wait", "--admin", cmdtest.ClosedAddr, "--http", cmdtest.ClosedAddr)
	})
}

func TestMigrationsHaveAnElementForEachGroup(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
		cmdtest.FillTopic(t, broker, "t")
		_, s := run(t, t.TempDir(), []string{broker})
		cmdtest.Commit(t, s.Addr(), "t", 4, "g")
		migrated := func(wantCode int, args ...string) []migrate.GroupOwner {
			return documentOf[[]migrate.GroupOwner](t, start(t, nil, append(args, "-o", "json")...), wantCode)
		}

		got := migrated(exit.Partial, "handover", "g", "", "--execute", "--bootstrap", s.Addr())
		if len(got) != 2 || !strings.Contains(got[0].Error, "empty group id") || got[1].Owner != "upstream" || got[1].Error != "" {
			t.Errorf("after a partial success: %+v", got)
		}
		got = migrated(exit.Failed, "adopt", "g", "--execute", "--bootstrap", cmdtest.ClosedAddr)
		if len(got) != 1 || !strings.Contains(got[0].Error, "cannot reach") {
			t.Errorf("after a failure: %+v", got)
		}
	})
}

func TestActionsOfTheLocalSidecarHaveJSON(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		pod := program.StartCluster(t, 3).Active()
		refused := pod.Command("trace", "g", "-o", "json")
		expectKey(t, refused, exit.Failed, "outcome", "failed")
		expectInOutput(t, refused.Stderr.String(), "offset-sidecar: tracing is not enabled")
		expectKey(t, pod.Command("handover", "-o", "json"), exit.OK, "outcome", "done")
		expectKey(t, pod.Command("shutdown", "-o", "json"), exit.OK, "message", "stopped")
		pod.AwaitExit() // a signal would count as the second one
		expectKey(t, start(t, nil, "recover", "--data-dir", t.TempDir(), "-o", "json"), exit.Failed, "outcome", "failed")
	})
}
