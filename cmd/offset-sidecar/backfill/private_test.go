package backfill

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kadm"
)

// startLocalSidecar starts a sidecar that the launcher's environment names, and returns its address.
func startLocalSidecar(t *testing.T, upstream, mode string) string {
	config, err := settings.Load("run", []settings.Source{settings.MapSource(map[string]string{
		"upstream": upstream, "upstream-offsets": mode, "data-dir": t.TempDir(), "group-initial-rebalance-delay": "0s",
		"listen": "127.0.0.1:0", "http": "127.0.0.1:0", "admin": "off", "max-drain": "10ms",
	})})
	if err != nil {
		t.Fatal(err)
	}
	config.Peers = settings.PeersConfig{}
	sidecar, err := daemon.Open(config, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = sidecar.Close() })
	t.Setenv("OFFSET_SIDECAR_LISTEN", sidecar.Addr())
	return sidecar.Addr()
}

func TestGroupWithPrivateOffsetsNeedsItsSidecar(t *testing.T) {
	for _, mode := range []string{"off", "import"} {
		t.Run(mode, func(t *testing.T) {
			addr, admin := keyedKafka(t, 10, 3)
			sidecar := startLocalSidecar(t, addr, mode)
			plan := []string{"--group=billing", "--by-key", "--upstream", addr, "--allow-listener"}
			expectRun(t, plan, 0, "add --execute")

			cmdtest.Consume(t, sidecar, "orders", "billing", 1)
			expectRun(t, plan, 1, "has private offsets", "--bootstrap "+sidecar)
			expectRun(t, groupArgs(addr, plain, "--bootstrap", addr), 1, "has private offsets")

			expectRun(t, groupArgs(addr, plain, "--bootstrap", sidecar), 0, "Moved group")
			expectOffset(t, admin, 20)
		})
	}
}

func TestMirroredGroupNeedsNoSidecar(t *testing.T) {
	addr, _ := keyedKafka(t, 10, 3)
	cmdtest.Consume(t, startLocalSidecar(t, addr, "mirror"), "orders", "billing", 1)
	expectRun(t, []string{"--group=billing", "--by-key", "--upstream", addr, "--allow-listener"}, 0, "add --execute")
}

func TestMoveIsAnEventWhereSidecarsHaveTheGroup(t *testing.T) {
	for _, movesAtSidecar := range []bool{true, false} {
		addr, admin := keyedKafka(t, 10, 3)
		sidecar := startLocalSidecar(t, addr, "mirror")
		client := cmdtest.Client(t, sidecar)
		moveBilling(t, kadm.NewClient(client), 20)

		flags := []string{"--reason", "catching up", "--user", "ann"}
		if movesAtSidecar {
			flags = append(flags, "--bootstrap", sidecar)
		}
		expectRun(t, groupArgs(addr, plain, flags...), 0, "Moved group")
		expectOffset(t, admin, 30)

		response, err := api.ViewRequest(api.HistoryView, "billing").RequestWith(t.Context(), client)
		if err != nil {
			t.Fatal(err)
		}
		history := *response.Resources[0].ErrorMessage
		if !strings.Contains(history, `"user":"ann","reason":"catching up","command":"backfill"`) {
			t.Errorf("with %v, the history has no event: %s", flags, history)
		}
	}
}

func TestReasonThatNoSidecarCanRecordGetsAWarning(t *testing.T) {
	addr, _ := keyedKafka(t, 10, 3)
	expectRun(t, groupArgs(addr, plain, "--reason", "catching up"), 0, "Moved group", "--reason is not recorded")
}
