package main

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Commands take the upstream address from the running sidecar, and report what exists upstream.
func TestMissingFlagsComeFromRunningSidecar(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		upstream := kafka.Addrs()[0]
		cmdtest.FillTopic(t, upstream, "t")
		cmdtest.Commit(t, upstream, "t", 5, "orders")
		_, s := run(t, t.TempDir(), kafka.Addrs())
		env := []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
		cmdtest.Commit(t, s.Addr(), "t", 5, "invoices")
		consumer := cmdtest.Client(t, upstream, kgo.ConsumerGroup("busy"), kgo.ConsumeTopics("t"), kgo.ClientID("worker-7"),
			kgo.FetchMaxWait(50*time.Millisecond), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		if err := consumer.PollFetches(context.Background()).Err(); err != nil {
			t.Fatal(err)
		}
		reader := cmdtest.Client(t, s.Addr(), kgo.ConsumerGroup("reader"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit(),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		if err := reader.PollFetches(context.Background()).Err(); err != nil {
			t.Fatal(err)
		}
		check := "'offset-sidecar adopt --bootstrap " + s.Addr() + " --admin " + s.Status().Admin + " --check "
		for args, want := range map[string]string{
			"adopt --check orders":                    "orders: yes: consumers will resume from their committed offsets in 2 partitions",
			"adopt --check busy":                      "busy: yes: its 1 member can switch to the sidecars one at a time",
			"adopt orders":                            "the sidecars have no record of group orders. Ready to migrate? yes: consumers will resume from their committed offsets",
			"adopt busy":                              "Ready to migrate? yes: its 1 member can switch to the sidecars one at a time",
			"adopt --check ordesr":                    "ordesr: no: the upstream cluster has no such group; did you mean orders?",
			"groups explain busy":                     `the sidecars have no record of group "busy"; in the upstream cluster it is a classic group with 1 member, worker-7`,
			"groups describe busy":                    check + "busy' to see whether it can be migrated",
			"groups explain a;b":                      check + "'a;b'' to look for it in the upstream cluster",
			"groups seek invocies --topic t --to 1":   "New group: invocies does not exist at --bootstrap " + s.Addr() + "; did you mean invoices?",
			"groups seek payments --topic t --to 1":   "New group: payments does not exist at --bootstrap " + s.Addr() + "\n",
			"groups clone invocies x":                 "has no group invocies; did you mean invoices?",
			"groups clone invoices invoices2":         "New group: invoices2 does not exist at --bootstrap " + s.Addr() + "\n",
			"groups seek invoices --topic tt --to 1":  "topic tt does not exist at --bootstrap " + s.Addr() + "\n",
			"groups seek invoices --topic t-1 --to 1": "; for partition 1 of topic t, use --topic t:1\n",
			"groups seek invoices --topic t:9 --to 1": "partition t-9 does not exist at --bootstrap " + s.Addr() + ": the topic has 4 partitions\n",
			"groups seek invoices --topic t,u --to 1": "--topic \"t,u\" must name a single topic",
			"groups history invoices --topic t-1":     "for partition 1 of topic t, use --topic t:1\n",
			"groups history invocies":                 `there is no such group with commits in the sidecars: "invocies"; did you mean invoices?`,
			"groups history reader":                   `: group "reader" has no commits in the sidecars.`,
			"groups undo reader --to 0s":              `: group "reader" has no commits in the sidecars.`,
			"groups undo invocies --to 0s":            `there is no such group with commits in the sidecars: "invocies"; did you mean invoices?`,
		} {
			if _, out, stderr := call(t, env, strings.Fields(args)...); !strings.Contains(out+stderr, want) {
				t.Errorf("%s: no %q in\n%s%s", args, want, out, stderr)
			}
		}
		for _, execute := range [][]string{nil, {"--execute"}} {
			code, out, stderr := call(t, env, append([]string{"adopt", "invocies"}, execute...)...)
			if code != exit.Failed || out != "" ||
				!strings.Contains(stderr, "invocies: no: the upstream cluster has no such group; did you mean invoices?") {
				t.Errorf("%d %s%s", code, out, stderr)
			}
		}
		for _, known := range []string{"orders", "invoices"} {
			if code, out, stderr := call(t, env, "groups", "seek", known, "--topic", "t", "--to", "1"); code != 0 || strings.Contains(out, "New group") {
				t.Errorf("%s: %d %s%s", known, code, out, stderr)
			}
		}
	})
}

func TestExplainReportsUnreachableUpstream(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off")
		cmdtest.Commit(t, s.Addr(), "t", 5, "invoices")
		explained := func() string {
			_, out, _ := call(t, []string{"OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}, "groups", "explain", "invoices")
			return out
		}
		const unreachable = "The upstream cluster is not responding, so the group receives no records"
		if out := explained(); strings.Contains(out, unreachable) || !strings.Contains(out, "invoices: ") {
			t.Error(out)
		}
		kafka.Close()
		wait.For(t, "explain reports the outage", func() bool {
			return strings.HasPrefix(explained(), "invoices: "+unreachable)
		})
	})
}

// hangOn makes Kafka accept requests of these kinds without responding, until the test ends.
func hangOn(t *testing.T, kafka *kfake.Cluster, keys ...kmsg.Key) {
	for _, key := range keys {
		kafka.ControlKey(key.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			kafka.KeepControl()
			kafka.SleepControl(func() { <-t.Context().Done() })
			return nil, nil, false
		})
	}
}

func TestExplainReportsHangingPartitionLeader(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t, kfake.SeedTopics(2, "kept", "deleted"))
		_, s := run(t, t.TempDir(), kafka.ListenAddrs(), "--upstream-offsets", "off")
		cmdtest.Commit(t, s.Addr(), "kept", 0, "orders")
		cmdtest.Commit(t, s.Addr(), "deleted", 0, "invoices")
		if _, err := kadm.NewClient(cmdtest.Client(t, kafka.ListenAddrs()[0])).DeleteTopic(t.Context(), "deleted"); err != nil {
			t.Fatal(err)
		}
		env := []string{"OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
		if code, out, stderr := call(t, env, "groups", "explain", "-v", "invoices"); code != 0 || strings.Contains(out, "The upstream cluster") {
			t.Errorf("a deleted topic is not an outage: %d %s%s", code, out, stderr)
		}
		hangOn(t, kafka, kmsg.ListOffsets)
		if _, out, stderr := call(t, env, "groups", "explain", "orders"); !strings.HasPrefix(out, "orders: The upstream cluster ") {
			t.Error(out, stderr)
		}
	})
}

func TestAdoptFailsFastWhenUpstreamHangs(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t, kfake.SeedTopics(2, "kept"))
		_, s := run(t, t.TempDir(), kafka.ListenAddrs(), "--upstream-offsets", "passthrough")
		cmdtest.Commit(t, s.Addr(), "kept", 0, "orders")
		hangOn(t, kafka, kmsg.DescribeGroups)
		kafka.ControlKey(kmsg.ListGroups.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			t.Error("adopt listed the groups, which would wait for another timeout")
			return nil, nil, false
		})
		env := []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr()}
		const want = "group orders: the upstream cluster is not responding"
		expectError(t, env, exit.Failed, want, "adopt", "orders")
		expectError(t, env, exit.Failed, want, "adopt", "orders", "--execute")
	})
}

func TestAdoptOfMigratingGroupFailsFastWhenUpstreamHangs(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t)
		_, s := run(t, t.TempDir(), kafka.ListenAddrs(), "--upstream-offsets", "passthrough")
		direct := cmdtest.Client(t, kafka.ListenAddrs()[0], kgo.ConsumerGroup("orders"), kgo.ConsumeTopics("t"))
		wait.For(t, "a direct member joins, for which the migration will wait", func() bool {
			_, generation := direct.GroupMetadata()
			return generation > 0
		})
		adopt := command.HomesRequest("here", []string{"orders"}, false)
		if _, err := adopt.RequestWith(t.Context(), cmdtest.Client(t, s.Addr())); err != nil {
			t.Fatal(err)
		}
		awaitOutput(t, "orders: migrating to the sidecars", "adopt", "orders", "--bootstrap", s.Addr())
		hangOn(t, kafka, kmsg.DescribeGroups)
		expectError(t, nil, exit.Failed, "group orders: the upstream cluster is not responding",
			"adopt", "orders", "--bootstrap", s.Addr())
	})
}

// Once there is a transactional group, a sidecar passes every ListGroups request on to the upstream cluster.
func TestAdoptOfLocalGroupDoesNotWaitForUpstream(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t, kfake.SeedTopics(4, "input"))
		cmdtest.FillTopic(t, kafka.ListenAddrs()[0], "input")
		_, s := run(t, t.TempDir(), kafka.ListenAddrs())
		commitInTransaction(t, s.Addr(), "input", "copiers")
		modern := cmdtest.Client(t, s.Addr(), kgo.ConsumerGroup("modern"), kgo.ConsumeTopics("input"),
			kgo.Balancers(kgo.StickyBalancer()), kgo.ServerSideBalancer())
		if err := modern.PollFetches(t.Context()).Err(); err != nil {
			t.Fatal(err)
		}
		kafka.ControlKey(kmsg.ListGroups.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			t.Error("adopt listed the upstream groups, which waits for every broker")
			return nil, nil, false
		})
		code, out, stderr := call(t, nil, "adopt", "copiers", "modern", "--bootstrap", s.Addr())
		const want = "copiers: owned by the sidecars\nmodern: owned by the sidecars\n"
		if code != exit.OK || !strings.HasPrefix(out, want) || stderr != "" {
			t.Errorf("%d %s%s", code, out, stderr)
		}
	})
}

// Listing groups waits for every broker, so one that hangs would delay the migration of another broker's group.
func TestMigrationListsGroupsOnlyToFindAnUnknownOne(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t, kfake.SeedTopics(2, "kept"))
		_, s := run(t, t.TempDir(), kafka.ListenAddrs(), "--upstream-offsets", "passthrough")
		cmdtest.Commit(t, s.Addr(), "kept", 0, "orders")
		var lists atomic.Int32
		kafka.ControlKey(kmsg.ListGroups.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			lists.Add(1)
			return nil, nil, false
		})
		env := []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
		for _, test := range []struct {
			command, group string
			lists          int32
			code           int
		}{
			{"adopt", "orders", 0, exit.OK},
			{"handover", "orders", 0, exit.OK},
			{"handover", "unknown", 1, exit.Partial},
			{"adopt", "unknown", 3, exit.OK}, // once more through the sidecar and once upstream, as in 'adopt --check'
		} {
			lists.Store(0)
			code, out, stderr := call(t, env, test.command, test.group)
			if code != test.code || !strings.HasPrefix(out, test.group+": ") {
				t.Errorf("%s %s: %d %s%s", test.command, test.group, code, out, stderr)
			}
			if got := lists.Load(); got != test.lists {
				t.Errorf("%s %s listed the groups %d times, want %d", test.command, test.group, got, test.lists)
			}
		}
	})
}

func TestGroupsListOmitsAnUpstreamGroupOnlyIfItWasDeleted(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t, kfake.SeedTopics(2, "kept"))
		_, s := run(t, t.TempDir(), kafka.ListenAddrs())
		env := []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
		var code atomic.Int32
		kafka.ControlKey(kmsg.ListGroups.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			kafka.KeepControl()
			return &kmsg.ListGroupsResponse{Version: req.GetVersion(), ErrorCode: int16(code.Load())}, nil, true
		})
		if status, out, stderr := call(t, env, "handover", "--execute", "orders"); status != exit.Partial {
			t.Fatalf("%d %s%s", status, out, stderr)
		}
		wait.For(t, "the deleted group to be omitted", func() bool { // a slow upstream listing keeps it
			status, out, _ := call(t, env, "groups", "list")
			return status == exit.OK && !strings.Contains(out, "orders")
		})
		code.Store(int32(kerr.CoordinatorLoadInProgress.Code))
		if _, out, stderr := call(t, env, "groups", "list"); !strings.Contains(out, "orders") {
			t.Errorf("the group is omitted although the upstream listing failed: %s%s", out, stderr)
		}
	})
}
