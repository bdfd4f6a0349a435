package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
)

// getJoined returns the status code of /readyz?joined and the detail of its last check.
func getJoined(t *testing.T, s *daemon.Sidecar) (code int, detail string) {
	t.Helper()
	var got struct{ Checks []admin.Check }
	code = cmdtest.GetJSON(t, "http://"+s.Status().HTTP+"/readyz?joined", &got)
	return code, got.Checks[len(got.Checks)-1].Detail
}

func awaitJoined(t *testing.T, s *daemon.Sidecar) {
	t.Helper()
	wait.For(t, "/readyz?joined", func() bool { code, _ := getJoined(t, s); return code == 200 })
}

func TestASidecarThatCannotJoinNamesTheCauseAndTheFix(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka, token := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs(), strings.Repeat("t", 32)
		_, first := run(t, t.TempDir(), kafka, "--cluster", "c", "--join-token", token)
		gossip, wrong := first.Status().Gossip, []string{cmdtest.ClosedAddr}
		for name, c := range map[string]struct {
			upstream   []string
			args       []string
			cause, fix string
		}{
			"no listener": {kafka, []string{"--join", cmdtest.ClosedAddr}, "no sidecar listens", "port in --join"},
			"wrong token": {kafka, []string{"--join", gossip, "--join-token", token + "x"}, "reject", "--join-token"},
			"wrong upstream in a first install": {
				wrong, []string{"--join", cmdtest.ClosedAddr, "--bootstrap-arbiter", "upstream"}, "to elect", "check --upstream",
			},
			"wrong upstream in a rollout": {
				wrong, []string{"--join", gossip, "--join-token", token}, "differs from the peers'", "check --upstream",
			},
		} {
			t.Log(name)
			process, s := run(t, t.TempDir(), c.upstream, append(c.args, "--cluster", "c")...)
			explains := func(text string) bool { return strings.Contains(text, c.cause) && strings.Contains(text, c.fix) }
			wait.For(t, "the cause in the response and in the log", func() bool {
				code, detail := getJoined(t, s)
				if code != 503 {
					t.Fatalf("/readyz?joined returned %d", code)
				}
				return explains(detail) && slices.ContainsFunc(strings.Split(process.Stderr.String(), "\n"), explains)
			})
			if code, failing := getHealth(t, s, "/readyz"); code != 200 || slices.Contains(failing, "joined") {
				t.Errorf("/readyz: %d, failing %v", code, failing)
			}
			process.Stop(t)
		}
	})
}

func TestAnOutageDoesNotMakeAJoinedSidecarUnready(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka, dir := cmdtest.Kafka(t, "", devkafka.DataLimit), t.TempDir()
		upstream := kafka.Addrs()
		first := open(t, upstream, "")
		awaitJoined(t, first)
		kafka.Close()
		join := []string{"--cluster", "c", "--join", first.Status().Gossip}
		process, second := run(t, dir, upstream, join...)
		client := start(t, nil, append(ephemeral("run", "--upstream", strings.Join(upstream, ","), "--role", "client"),
			join...)...).Sidecar(t)
		awaitJoined(t, second)
		awaitJoined(t, client)

		if err := first.Close(); err != nil {
			t.Fatal(err)
		}
		wait.For(t, "the outage", func() bool { return client.Status().ActiveNode == "" })
		if code, detail := getJoined(t, client); code != 200 {
			t.Errorf("during the outage: %d, %s", code, detail)
		}
		process.Stop(t)
		process, second = run(t, dir, upstream, join...)
		if code, detail := getJoined(t, second); code != 200 {
			t.Errorf("after a restart: %d, %s", code, detail)
		}
		process.Stop(t)
		process, second = run(t, dir, []string{cmdtest.ClosedAddr}, join...)
		if code, _ := getJoined(t, second); code != 503 {
			t.Errorf("with another --upstream: %d", code)
		}
		process.Stop(t)
		_, second = run(t, dir, upstream, append(join, "--revision", "next")...)
		if code, _ := getJoined(t, second); code != 503 {
			t.Errorf("in a new revision: %d", code)
		}
	})
}

func TestASidecarWithoutPeersHasJoined(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		_, s := run(t, t.TempDir(), []string{cmdtest.ClosedAddr})
		awaitJoined(t, s)
	})
}
