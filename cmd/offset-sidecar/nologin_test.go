package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

// The sidecar has no login, so it asks over the client's connection. There are three brokers, of which only a group's
// coordinator can tell.
func TestClientWithOwnLoginSkipsNoRecords(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t, kfake.NumBrokers(3), kfake.EnableSASL(), kfake.Superuser("PLAIN", "app", "secret"))
		login := kgo.SASL(plain.Auth{User: "app", Pass: "secret"}.AsMechanism())
		commit := func(addr, group string, offset int64) error {
			offsets := kadm.Offsets{}
			offsets.AddOffset("t", 0, offset, -1)
			return kadm.NewClient(cmdtest.Client(t, addr, login, kgo.RequestRetries(0))).CommitAllOffsets(t.Context(), group, offsets)
		}
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		consume := func(addr, group string) *kgo.Client {
			return cmdtest.Client(t, addr, login, kgo.ConsumerGroup(group), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit(),
				kgo.WithContext(t.Context())) // or Close would wait for the join
		}
		direct := kafka.ListenAddrs()[0]
		must(cmdtest.Client(t, direct, login).ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr())
		i, s := run(t, t.TempDir(), kafka.ListenAddrs(), "--max-drain", "100ms", "--upstream-offsets", "mirror,private=off")

		for n := range 6 { // new groups work, whichever broker coordinates them
			must(commit(s.Addr(), fmt.Sprint("new-", n), 1))
		}
		must(consume(s.Addr(), "new").PollRecords(t.Context(), 1).Err())
		for _, group := range []string{"new-0", "private", "with-offsets"} {
			must(commit(direct, group, 1))
		}
		must(commit(s.Addr(), "new-0", 2)) // it has offsets in the sidecars, and keeps running
		must(commit(s.Addr(), "private", 2))

		if err := commit(s.Addr(), "with-offsets", 2); err == nil {
			t.Error("a commit has replaced an upstream offset that was never imported")
		}
		must(consume(direct, "with-members").PollRecords(t.Context(), 1).Err())
		for group, why := range map[string]string{
			"with-offsets": "the group has offsets in the upstream cluster",
			"with-members": "the group has members in the upstream cluster",
		} {
			client := consume(s.Addr(), group)
			i.AwaitLog(t, why)
			explain := awaitOutput(t, "tried to join and was rejected", "groups", "explain", "-v", group, "--admin", s.Status().Admin)
			if member, _ := client.GroupMetadata(); member != "" || !strings.Contains(explain, why) || !strings.Contains(explain, "--upstream-config") {
				t.Errorf("%s has the member %q, and is explained as:\n%s", group, member, explain)
			}
		}
		awaitOutput(t, "--upstream-config", "status", "--admin", s.Status().Admin)
	})
}
