package main

import (
	"errors"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

func commitOnce(t *testing.T, addr, group string, offset int64, opts ...kgo.Opt) error {
	offsets := kadm.Offsets{}
	offsets.AddOffset("t", 0, offset, -1)
	return kadm.NewClient(cmdtest.Client(t, addr, opts...)).CommitAllOffsets(t.Context(), group, offsets)
}

// No commit would reach Kafka, so a replaced sidecar would start the group from auto.offset.reset.
func TestSidecarWithoutLoginRefusesGroups(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t, kfake.NumBrokers(3), kfake.EnableSASL(), kfake.Superuser("PLAIN", "app", "secret"))
		login := kgo.SASL(plain.Auth{User: "app", Pass: "secret"}.AsMechanism())
		if err := cmdtest.Client(t, kafka.ListenAddrs()[0], login).ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		i, s := run(t, t.TempDir(), kafka.ListenAddrs(), "--max-drain", "100ms", "--upstream-offsets", "mirror,private=off")
		poll := func(group string) error {
			client := cmdtest.Client(t, s.Addr(), login, kgo.ConsumerGroup(group), kgo.ConsumeTopics("t"),
				kgo.DisableAutoCommit(), kgo.WithContext(t.Context())) // or Close would wait for the join
			return client.PollRecords(t.Context(), 1).Err()
		}

		if err := poll("private"); err != nil {
			t.Errorf("a group in off mode got %v", err)
		}
		if err := poll("new"); !errors.Is(err, kerr.GroupAuthorizationFailed) {
			t.Fatalf("a consumer got %v, want GROUP_AUTHORIZATION_FAILED", err)
		}
		if err := commitOnce(t, s.Addr(), "assigned", 1, login); !errors.Is(err, kerr.GroupAuthorizationFailed) {
			t.Errorf("a commit got %v, want GROUP_AUTHORIZATION_FAILED", err)
		}

		i.AwaitLog(t, "missing upstream login for the group")
		explain := awaitOutput(t, "tried to join and was rejected", "groups", "explain", "-v", "new", "--admin", s.Status().Admin)
		for _, want := range []string{"requires a login", "--upstream-config", "off ignores the offsets in Kafka", "groups export"} {
			if !strings.Contains(explain, want) {
				t.Errorf("explain lacks %q:\n%s", want, explain)
			}
		}
		awaitOutput(t, "--upstream-config", "status", "--admin", s.Status().Admin)
	})
}

func TestGroupWhoseIDCannotBeImportedIsRefused(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t)
		if err := cmdtest.Client(t, kafka.ListenAddrs()[0]).ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		i, s := run(t, t.TempDir(), kafka.ListenAddrs(), "--max-drain", "100ms", "--upstream-offsets", "mirror,private-*=off")
		long := strings.Repeat("x", 1025)

		for _, id := range []string{"", long} {
			if _, err := kadm.NewClient(cmdtest.Client(t, s.Addr())).FetchOffsets(t.Context(), id); !errors.Is(err, kerr.InvalidGroupID) {
				t.Errorf("a fetch with an id of %d bytes got %v, want INVALID_GROUP_ID", len(id), err)
			}
			if err := commitOnce(t, s.Addr(), id, 1); !errors.Is(err, kerr.InvalidGroupID) {
				t.Errorf("a commit with an id of %d bytes got %v, want INVALID_GROUP_ID", len(id), err)
			}
		}
		for _, id := range []string{long[1:], "private-" + long} {
			if err := commitOnce(t, s.Addr(), id, 1); err != nil {
				t.Errorf("a commit for %.20s... got %v", id, err)
			}
		}

		const cause = "empty or longer than 1024 bytes"
		i.AwaitLog(t, cause)
		awaitOutput(t, cause, "groups", "explain", "-v", long, "--admin", s.Status().Admin)
		awaitOutput(t, cause, "doctor", "--upstream", kafka.ListenAddrs()[0], "--group", long, "--data-dir", t.TempDir())
	})
}
