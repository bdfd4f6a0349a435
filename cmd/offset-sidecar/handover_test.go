package main

import (
	"context"
	"encoding/json"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group starts upstream, is adopted, and is handed back, while its consumer keeps reading.
func TestAdoptAndHandoverMigrateGroup(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "passthrough")
		consumer := cmdtest.Client(t, s.Addr(), kgo.ConsumerGroup("orders"), kgo.ConsumeTopics("t"), kgo.FetchMaxWait(50*time.Millisecond),
			kgo.HeartbeatInterval(100*time.Millisecond), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		expectRecord := func() {
			t.Helper()
			ctx, cancel := context.WithTimeout(context.Background(), wait.Timeout)
			defer cancel()
			if got := consumer.PollRecords(ctx, 1); got.NumRecords() != 1 || consumer.CommitUncommittedOffsets(ctx) != nil {
				t.Errorf("the consumer stopped reading: %v", got.Errors())
			}
		}
		expectRecord()
		expectOutput := func(want string, args ...string) {
			t.Helper()
			code, out, stderr := call(t, []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr()}, args...)
			if code != exit.OK || !strings.Contains(out, want) {
				t.Errorf("%v: %d %s%s", args, code, out, stderr)
			}
		}
		expectOutput("orders: yes: its 1 member can switch", "adopt", "--check", "orders", "--upstream",
			kafka.Addrs()[0]) // this command's own --upstream-offsets is mirror
		expectOutput("orders: owned by the upstream cluster\nNothing was changed; add --execute to apply.\n", "adopt", "orders")
		expectOutput("orders: owned by the sidecars\n", "adopt", "orders", "--execute")
		expectRecord()
		expectOutput("orders: owned by the sidecars\nNothing was changed.\n", "adopt", "orders")
		expectError(t, []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr()}, exit.Partial, "group other exists nowhere",
			"handover", "orders", "other", "--execute")
		expectOutput("orders: owned by the upstream cluster\n", "handover", "orders")
		expectRecord()

		// 'groups list' agrees with 'groups describe'.
		cmdtest.Client(t, kafka.Addrs()[0], kgo.ConsumerGroup("busy"), kgo.ConsumeTopics("t")).PollRecords(t.Context(), 1)
		resp, err := command.HomesRequest("here", []string{"busy"}, false).RequestWith(t.Context(), cmdtest.Client(t, s.Addr()))
		if err != nil || resp.Resources[0].ErrorCode != 0 {
			t.Fatal(resp, err)
		}
		var all report.List
		code, out, stderr := call(t, nil, "groups", "list", "--admin", s.Status().Admin, "-o", "json")
		if err := json.Unmarshal([]byte(out), &all); code != exit.OK || err != nil {
			t.Fatal(code, stderr, err)
		}
		owners := map[string]string{}
		for _, g := range all.Groups {
			owners[g.Group] = strings.TrimSpace(g.State + " " + g.Home + " " + g.Reason)
		}
		if owners["orders"] != "Stable upstream handover" || owners["busy"] != "Stable adopting" {
			t.Errorf("%v", owners)
		}

		// adopt waits for the direct consumer until the migration is canceled or a single signal interrupts the command.
		for want, end := range map[string]func(*sidecartest.Invocation){
			"group busy: the migration was canceled": func(*sidecartest.Invocation) {
				expectOutput("busy: owned by the upstream cluster\n", "handover", "busy", "--execute")
			},
			"the migration continues in the background": func(i *sidecartest.Invocation) { i.Signals <- syscall.SIGINT },
		} {
			adopting := start(t, []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr()}, "adopt", "busy", "--execute")
			wait.For(t, "the migration starts", func() bool {
				return strings.Contains(adopting.Stdout.String(), "busy: migrating to the sidecars")
			})
			end(adopting)
			if code := adopting.Wait(t); code != exit.Failed || !strings.Contains(adopting.Stderr.String(), want) {
				t.Errorf("%d %s", code, adopting.Stderr.String())
			}
		}

		expectError(t, nil, exit.Failed, kafka.Addrs()[0]+" is a Kafka broker, not a sidecar; set --bootstrap",
			"handover", "orders", "--bootstrap", kafka.Addrs()[0])
	})
}

// Kafka does not list a group that the client may not describe, so the group may well be in use.
func TestMigrationsDoNotCallAHiddenGroupUnused(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		kafka.Cluster.ControlKey(int16(kmsg.DescribeGroups), func(req kmsg.Request) (kmsg.Response, error, bool) {
			kafka.Cluster.KeepControl()
			return api.ErrorResponse(req, kerr.GroupAuthorizationFailed.Code), nil, api.GroupsOf(req)[0] == "orders"
		})
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "passthrough")
		env := []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_UPSTREAM=" + kafka.Addrs()[0]}
		for _, command := range []string{"adopt", "handover"} {
			code, out, stderr := call(t, env, command, "orders")
			warned := strings.Contains(stderr, "warning: cannot check group") && strings.Contains(stderr, "Describe ACL")
			if code != exit.OK || strings.Contains(stderr, "no record of group") || !warned {
				t.Errorf("%s: %d %s%s", command, code, out, stderr)
			}
		}
	})
}

// If the upstream cluster rejects the offsets, the sidecars keep the group and the command reports why.
func TestFailedHandoverIsReported(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		cmdtest.Commit(t, kafka.Addrs()[0], "t", 0, "orders") // the sidecar would refuse a first commit that Kafka rejects
		kafka.Cluster.ControlKey(int16(kmsg.OffsetCommit), func(req kmsg.Request) (kmsg.Response, error, bool) {
			kafka.Cluster.KeepControl()
			return api.ErrorResponse(req, kerr.TopicAuthorizationFailed.Code), nil, req.(*kmsg.OffsetCommitRequest).Group == "orders"
		})
		_, s := run(t, t.TempDir(), kafka.Addrs())
		offsets := kadm.Offsets{}
		offsets.AddOffset("t", 0, 1, -1)
		for _, group := range []string{"orders", "billing"} {
			if err := kadm.NewClient(cmdtest.Client(t, s.Addr())).CommitAllOffsets(context.Background(), group, offsets); err != nil {
				t.Fatal(err)
			}
		}
		code, out, stderr := call(t, []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr()}, "handover", "orders", "--execute")
		if code != exit.Failed || !strings.Contains(stderr, "orders: the upstream cluster rejects some of the group's offsets: the sidecars lack the topic READ ACL on t\n") {
			t.Errorf("%d %s%s", code, out, stderr)
		}
		code, out, stderr = call(t, []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr()}, "handover", "orders", "billing", "--execute")
		if code != exit.Partial || !strings.Contains(out, "billing: owned by the upstream cluster\n") ||
			!strings.Contains(stderr, "group orders: the upstream cluster rejects") {
			t.Errorf("one failing group must not block the other: %d %s%s", code, out, stderr)
		}
	})
}

func TestHandoverNamesNoOwnerForMistypedGroup(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		_, s := run(t, t.TempDir(), kafka.Addrs())
		cmdtest.Commit(t, s.Addr(), "t", 5, "orders")
		for _, flag := range []string{"--execute=false", "--execute"} {
			code, out, stderr := call(t, nil, "handover", "ordres", flag, "--bootstrap", s.Addr())
			if code != exit.Partial || strings.Contains(out, "owned by") || !strings.Contains(stderr, "did you mean orders") {
				t.Errorf("%s: %d %s%s", flag, code, out, stderr)
			}
		}
	})
}
