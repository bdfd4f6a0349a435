package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/bigkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

func TestOversizedInputIsRefusedWithItsLimit(t *testing.T) {
	huge := filepath.Join(t.TempDir(), "huge")
	file, err := os.Create(huge)
	if err == nil {
		err = file.Truncate(1 << 30) // it takes no space
		_ = file.Close()
	}
	if err != nil {
		t.Fatal(err)
	}

	const settings, upstream = "huge: more than 8 MiB", " --upstream 127.0.0.1:1"
	for command, want := range map[string]string{
		"config print --config FILE":                                settings,
		"config print --upstream-config FILE" + upstream:            settings,
		"config print --join-token-file FILE" + upstream:            settings,
		"config print --gossip-key-file FILE" + upstream:            settings,
		"groups list --bootstrap 127.0.0.1:1 --command-config FILE": settings,
		"manifest FILE" + upstream:                                  "huge: more than 64 MiB",
		"groups import FILE --bootstrap 127.0.0.1:1":                "huge: more than 256 MiB",
		"backfill FILE" + upstream:                                  "huge: more than 64 MiB",
		"groups peek g --count 1000001 --bootstrap 127.0.0.1:1":     "between 1 and 1000000",
	} {
		code, _, stderr := call(t, nil, strings.Fields(strings.Replace(command, "FILE", huge, 1))...)
		if code == exit.OK || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit code %d, %s; want %q", command, code, stderr, want)
		}
	}
}

// It once reported all brokers as reachable after it had tried 20.
func TestDoctorTriesEveryBroker(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const brokers = 50
		kafka := bigkafka.New(t, bigkafka.Size{Brokers: brokers})
		_, out, _ := call(t, nil, "doctor", "--upstream", kafka.Addr())
		if asked := kafka.TakeCounts().ByName["Metadata"]; !strings.Contains(out, "50 brokers, all reachable") || asked < brokers {
			t.Errorf("after %d Metadata requests:\n%s", asked, out)
		}
	})
}
