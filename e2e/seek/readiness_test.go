//go:build e2e

package seek

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// awaitReadiness waits until /readyz?consumers has a status code, and a text in its body.
func awaitReadiness(t *testing.T, s *lab.Sidecar, code int, text string) {
	t.Helper()
	wait.NoError(t, func() error {
		resp, err := http.Get("http://" + s.HTTPAddr() + "/readyz?consumers")
		if err != nil {
			return err
		}
		defer func() { _ = resp.Body.Close() }()
		body, err := io.ReadAll(resp.Body)
		if err == nil && (resp.StatusCode != code || !strings.Contains(string(body), text)) {
			err = fmt.Errorf("the probe returns %d, want %d and %q: %s", resp.StatusCode, code, text, body)
		}
		return err
	})
}

// The old pods have no sidecars, so the new one's joins are relayed to Kafka.
func TestReadinessFollowsKafkasResponses(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	for name, right := range map[string]rig.Client{
		"classic": rig.AllClients()["franz-go"], "kip848": rig.KIP848Clients()["librdkafka"],
	} {
		t.Run(name, func(t *testing.T) {
			id := rig.CreateTopic(t, k, "readiness-"+name, 1)
			old := rig.AllClients()["franz-go"].Consume(t, k.Addrs(), id, id)
			defer old.Kill()
			wait.For(t, "the old pod's partition", func() bool { return len(old.Assignment()) == 1 })

			s := rig.StartSidecar(t, k)
			awaitReadiness(t, s, http.StatusServiceUnavailable, "no consumer has tried to join")
			wrong := rig.AllClients()["java-cooperative"].Consume(t, s.Addr(), id, id)
			defer wrong.Kill()
			awaitReadiness(t, s, http.StatusServiceUnavailable, "its assignors (cooperative-sticky) include none")

			defer right.Consume(t, s.Addr(), id, id).Kill()
			awaitReadiness(t, s, http.StatusOK, "consumers")
		})
	}
}

func TestKafkaStreamsIsReadyDuringAPause(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
	streams := rig.Worker{Client: rig.Client{Name: "streams", Mode: "streams", Command: rig.JavaWorker}, Commits: "auto"}
	g := rig.NewLiveGroup(t, k, s.Addr(), "readiness-streams")
	old := g.Start(t, streams)[0]
	g.Run(t, "pause")
	old.Kill()

	s.Kill()
	s.Args = append(s.Args, "--revision", "fix")
	rig.Check(t, s.Up())
	awaitReadiness(t, s, http.StatusServiceUnavailable, "no consumer has tried to join")
	g.Join(t, streams)
	awaitReadiness(t, s, http.StatusOK, "consumers")
}
