package main

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/checks"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/migrate"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The check must not fetch the group's offsets from a sidecar, which could trigger an import.
func TestAdoptCheckHasNoSideEffects(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		upstream := kafka.Addrs()[0]
		cmdtest.FillTopic(t, upstream, "t")
		cmdtest.Commit(t, upstream, "t", 5, "idle")
		_, s := run(t, t.TempDir(), kafka.Addrs())
		check := func(group string) (code int, status checks.AdoptionStatus) {
			t.Helper()
			code, out, stderr := call(t, nil, "adopt", "--check", group, "--upstream", upstream, "--bootstrap", s.Addr(), "-o", "json")
			if err := json.Unmarshal([]byte(out), &status); err != nil {
				t.Fatalf("%d %v %s%s", code, err, out, stderr)
			}
			return code, status
		}
		if code, found := check("idle"); code != 0 || len(found.Positions) != 2 || *found.Positions[1].Upstream != 5 ||
			found.Positions[1].Sidecar != nil {
			t.Errorf("%d %+v", code, found)
		}
		if _, out, stderr := call(t, nil, "groups", "export", "--bootstrap", s.Addr()); out != "" {
			t.Errorf("the check made the sidecar import the group: %s%s", out, stderr)
		}
		consumer := cmdtest.Client(t, upstream, kgo.ConsumerGroup("busy"), kgo.ConsumeTopics("t"), kgo.ClientID("worker-7"),
			kgo.FetchMaxWait(50*time.Millisecond), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		if err := consumer.PollFetches(context.Background()).Err(); err != nil {
			t.Fatal(err)
		}
		if code, found := check("busy"); code != exit.OK || len(found.Members) != 1 || found.Members[0].ClientID != "worker-7" {
			t.Errorf("%d %+v", code, found)
		}
		code, out, stderr := call(t, []string{"OFFSET_SIDECAR_LISTEN=127.0.0.1:1"}, "adopt", "--check", "idle", "--upstream", upstream)
		if code != 0 || !strings.HasPrefix(out, "idle: yes: ") {
			t.Errorf("%d %s%s", code, out, stderr)
		}
		if code, found := check("idel"); code != exit.Failed || !strings.Contains(found.Verdict, "no such group") {
			t.Errorf("%d %+v", code, found)
		}
		expectError(t, nil, exit.Usage, "--check cannot be combined with --execute",
			"adopt", "--check", "idle", "--execute", "--upstream", upstream)
		expectError(t, nil, exit.Usage, "--upstream HOST:PORT is missing", "adopt", "--check", "idle")
	})
}

func TestAdoptNamesRefusedGroupsAndMigratesTheRest(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		cmdtest.Commit(t, kafka.Addrs()[0], "t", 5, "orders")
		queue := cmdtest.Client(t, kafka.Addrs()[0], kgo.ShareGroup("queue"), kgo.ConsumeTopics("t"))
		go queue.PollFetches(t.Context())
		wait.For(t, "the share group", func() bool {
			groups, _ := kadm.NewClient(queue).ListGroups(t.Context())
			return groups["queue"].ProtocolType == "share"
		})
		_, s := run(t, t.TempDir(), kafka.Addrs())
		env := []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
		code, out, stderr := call(t, env, "adopt", "ordesr", "queue", "orders", "--execute")
		if code != exit.Partial || out != "orders: owned by the sidecars\n" {
			t.Errorf("%d %s%s", code, out, stderr)
		}
		for _, want := range []string{
			"did you mean orders?", "group ordesr is not ready to be migrated",
			"only the upstream cluster can coordinate a share group", "group queue is not ready to be migrated",
		} {
			if !strings.Contains(stderr, want) {
				t.Errorf("no %q in\n%s", want, stderr)
			}
		}
	})
}

func TestAdoptHonorsOutputFormat(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		_, s := run(t, t.TempDir(), kafka.Addrs())
		cmdtest.Commit(t, s.Addr(), "t", 5, "orders")
		for _, execute := range []string{"--execute=false", "--execute"} {
			code, out, stderr := call(t, nil, "adopt", "orders", execute, "--bootstrap", s.Addr(), "-o", "json")
			var got []migrate.GroupOwner
			err := json.Unmarshal([]byte(out), &got)
			if code != 0 || err != nil || len(got) != 1 || got[0] != (migrate.GroupOwner{Group: "orders", Owner: "here"}) {
				t.Errorf("%s: %d %v %s%s", execute, code, err, out, stderr)
			}
		}
		code, out, stderr := call(t, nil, "adopt", "orders", "--bootstrap", s.Addr(), "-o", "yaml")
		if code != 2 || out != "" || !strings.Contains(stderr, `--output "yaml"`) {
			t.Errorf("unknown format: %d %s%s", code, out, stderr)
		}
	})
}

// commitInTransaction starts a member of a group, and commits its offsets in a transaction.
func commitInTransaction(t *testing.T, addr, topic, group string) {
	t.Helper()
	client, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(addr), kgo.Dialer(memnet.Net(t).Connect),
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.TransactionalID("copier"),
		kgo.FetchMaxWait(50*time.Millisecond), kgo.HeartbeatInterval(100*time.Millisecond),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	for committed := false; !committed; {
		if err := client.PollFetches(ctx).Err0(); err != nil {
			t.Fatal(err)
		}
		if err := client.Begin(); err != nil {
			t.Fatal(err)
		}
		if committed, err = client.End(ctx, kgo.TryCommit); err != nil {
			t.Fatal(err)
		}
	}
}

func TestTransactionalGroupStaysInTheSidecars(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		_, s := run(t, t.TempDir(), kafka.Addrs())
		commitInTransaction(t, s.Addr(), "t", "copiers")
		env := []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
		for _, c := range []struct {
			args []string
			out  string
			err  string
		}{
			{[]string{"adopt", "copiers"}, "copiers: owned by the sidecars", ""},
			{[]string{"groups", "describe", "copiers"}, "sidecars (transactions)", ""},
			{[]string{"groups", "list"}, "sidecars (transactions)", ""},
		} {
			if code, out, stderr := call(t, env, c.args...); code != exit.OK || !strings.Contains(out, c.out) || !strings.Contains(stderr, c.err) {
				t.Errorf("%v: %d %s%s", c.args, code, out, stderr)
			}
		}
	})
}

// Kafka hides a rebalancing group's topics, and without them its empty partitions get no offset.
func TestAdoptWaitsForTheEndOfARebalance(t *testing.T) {
	for rebalance, wantWarning := range map[time.Duration]bool{5 * time.Second: false, 15 * time.Second: true} {
		memnet.Test(t, func(t *testing.T) {
			kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
			cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
			cmdtest.Commit(t, kafka.Addrs()[0], "t", 5, "orders")
			_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "passthrough")

			stableAt := time.Now().Add(rebalance)
			kafka.Cluster.ControlKey(int16(kmsg.DescribeGroups), func(req kmsg.Request) (kmsg.Response, error, bool) {
				kafka.Cluster.KeepControl()
				resp := req.ResponseKind().(*kmsg.DescribeGroupsResponse)
				resp.Groups = []kmsg.DescribeGroupsResponseGroup{{
					Group: "orders", State: "PreparingRebalance", ProtocolType: "consumer",
					Members: []kmsg.DescribeGroupsResponseGroupMember{{MemberID: "slow"}},
				}}
				return resp, nil, req.(*kmsg.DescribeGroupsRequest).Groups[0] == "orders" && time.Now().Before(stableAt)
			})

			code, out, stderr := call(t, []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr()}, "adopt", "orders", "--execute")
			hasWarned := strings.Contains(out+stderr, "keeps rebalancing")
			if code != exit.OK || hasWarned != wantWarning || (!wantWarning && time.Now().Before(stableAt)) {
				t.Errorf("with a rebalance of %v: exit code %d, %v before its end\n%s%s", rebalance, code, time.Until(stableAt), out, stderr)
			}
		})
	}
}
