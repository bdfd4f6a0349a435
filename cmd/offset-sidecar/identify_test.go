package main

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kfake"
)

// A sidecar's ports are adjacent and easy to confuse.
func TestWrongPortIsIdentified(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s := start(t, nil, ephemeral("dev")...).Sidecar(t)
		listen, health, admin := s.Addr(), s.Status().HTTP, s.Status().Admin
		for args, want := range map[string]string{
			"status --admin " + health:               "is a sidecar's --http",
			"status --admin " + listen:               "is a port for Kafka clients",
			"shutdown --admin " + health:             "is a sidecar's --http",
			"wait --timeout 0s --http " + admin:      "is a sidecar's --admin",
			"wait --timeout 0s --http " + listen:     "is a port for Kafka clients",
			"groups explain nobody --admin " + admin: "nobody",
		} {
			if code, _, stderr := call(t, nil, strings.Fields(args)...); code != exit.Failed || !strings.Contains(stderr, want) {
				t.Errorf("%s: %d %s", args, code, stderr)
			}
		}
	})
}

func TestBrokerRequiringLoginIsNotReportedAsSilent(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t, kfake.EnableSASL(), kfake.Superuser("PLAIN", "u", "p"))
		for _, args := range [][]string{{"groups", "export", "--bootstrap"}, {"adopt", "--check", "g", "--upstream"}} {
			if code, _, stderr := call(t, nil, append(args, kafka.ListenAddrs()[0])...); code != exit.Failed ||
				!strings.Contains(stderr, "requires SASL authentication (PLAIN") {
				t.Errorf("%v: %d %s", args, code, stderr)
			}
		}
	})
}
