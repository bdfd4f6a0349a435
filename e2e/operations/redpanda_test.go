//go:build e2e

package operations

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestGroupsAreDiagnosedOnRedpanda(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Props: map[string]string{"broker.session.timeout.ms": "60000"}})
	redpanda := rig.StartRedpanda(t, k)
	rig.CreateTopic(t, k, "orders", 1)
	producer := rig.NewClient(t, k.Addrs())
	rig.Repeat(t, func() { producer.Produce(t.Context(), &kgo.Record{Topic: "orders"}, nil) })

	wanted := map[string]string{"closing": "been replaced", "repeating": "Records have been waiting"}
	for kind := range wanted {
		rig.StartBackground(t, kind, rig.PythonScript("troubled.py")(t, kind, redpanda.Addr(), "orders", kind, "classic"))
	}
	for kind, want := range wanted {
		wait.NoError(t, func() error {
			out, err := rig.TryCLI(t, "groups", "explain", kind, "--observe", "0s", "--bootstrap", redpanda.Addr())
			if err == nil && strings.Contains(out, want) {
				return nil
			}
			time.Sleep(2 * time.Second)
			return errors.Join(err, errors.New(out))
		})
	}

	// The commit that survives is recent, although it only repeats the offset.
	redpanda.CompactOffsets()
	out, err := rig.TryCLI(t, "groups", "explain", "repeating", "--observe", "10s", "--bootstrap", redpanda.Addr())
	rig.Check(t, err)
	if !strings.Contains(out, "Watched") || strings.Contains(out, "is healthy") {
		t.Errorf("a compacted history must not make a stuck group healthy:\n%s", out)
	}
}
