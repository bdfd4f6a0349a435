package groups_test

import (
	"context"
	"encoding/json"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.yaml.in/yaml/v3"
)

// Every sidecar returns the active sidecar's reports.
func TestEachSidecarExplainsTheGroups(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		_, first := run(t, t.TempDir(), kafka.Addrs(), "--cluster", "one", "--group-initial-rebalance-delay", "0s")
		_, second := run(t, t.TempDir(), kafka.Addrs(), "--cluster", "one", "--join", first.Status().Gossip, "--max-drain", "100ms")
		cmdtest.Produce(t, first.Addr(), "numbers", 0, 3)
		client := cmdtest.Client(t, second.Addr(), kgo.ConsumerGroup("readers"), kgo.ConsumeTopics("numbers"),
			kgo.ClientID("reader"), kgo.DisableAutoCommit(),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
		defer cancel()
		client.PollFetches(ctx)
		if err := client.CommitUncommittedOffsets(ctx); err != nil {
			t.Fatal(err)
		}
		join := kmsg.NewPtrJoinGroupRequest()
		join.Group, join.ProtocolType, join.SessionTimeoutMillis = "readers", "consumer", 45_000
		join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "sticky"}}
		if refused, err := join.RequestWith(ctx, cmdtest.Client(t, second.Addr(), kgo.ClientID("another"))); err != nil ||
			refused.ErrorCode != kerr.InconsistentGroupProtocol.Code {
			t.Fatalf("%+v, %v", refused, err)
		}
		for _, s := range []*daemon.Sidecar{first, second} {
			admin := []string{"OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
			code, out, stderr := call(t, admin, "groups", "explain", "readers", "-v")
			for _, want := range []string{"The group has 1 member and has been stable",
				"reader at 127.0.0.1 (leader) is assigned numbers 0", "reader at 127.0.0.1: 1 commit",
				"generation 1, members: 1, took ", "reader at 127.0.0.1 joined",
				"readers: A request from another at 127.0.0.1 was rejected once, most recently ", "\nRejected requests\n  ", "another at 127.0.0.1 tried to join and was rejected once: the client's assignor is sticky, but the group's members use cooperative-sticky (INCONSISTENT_GROUP_PROTOCOL); use the same"} {
				if code != 0 || !strings.Contains(out, want) {
					t.Errorf("no %q: %d %s%s", want, code, out, stderr)
				}
			}
			code, out, stderr = call(t, admin, "groups", "describe", "readers", "-o", "csv")
			if code != 0 || !strings.HasPrefix(out, "group,topic,partition,offset,end,lag,status\nreaders,numbers,") {
				t.Errorf("%d %s%s", code, out, stderr)
			}
			code, out, stderr = call(t, admin, "groups", "history", "readers", "--topic", "numbers", "--since", "1m", "-o", "csv")
			if lines := strings.Split(out, "\n"); code != 0 || lines[0] != "group,committed,topic,partition,offset" ||
				len(lines) < 3 || !strings.Contains(lines[1], ",numbers,") {
				t.Errorf("%d %s%s", code, out, stderr)
			}
			code, out, stderr = call(t, admin, "groups", "list", "-o", "json")
			var all report.List
			if err := json.Unmarshal([]byte(out), &all); code != 0 || err != nil || len(all.Groups) != 1 ||
				all.Groups[0].Members != 1 || all.Groups[0].State != "Stable" {
				t.Errorf("%d %v %s%s", code, err, out, stderr)
			}
			if len(all.Rebalances) != 1 || all.Rebalances[0].Explanation != "reader at 127.0.0.1 joined" || all.Upstream == "" {
				t.Errorf("%+v, offsets upstream %q", all.Rebalances, all.Upstream)
			}
			code, out, stderr = call(t, admin, "groups", "describe", "readers", "-o", "yaml")
			var shown struct{ Group, State string }
			if err := yaml.Unmarshal([]byte(out), &shown); code != 0 || err != nil || shown.Group != "readers" || strings.Contains(out, "{\"") {
				t.Errorf("%d %v %s%s", code, err, out, stderr)
			}
			if code, _, stderr := call(t, admin, "groups", "history", "nobody"); code != exit.Failed ||
				!strings.Contains(stderr, `no such group with commits in the sidecars: "nobody"`) {
				t.Errorf("%d %s", code, stderr)
			}
			if code, _, stderr := call(t, admin, "groups", "explain", "nobody"); code != exit.Failed ||
				!strings.Contains(stderr, `there is no such group: "nobody"`) {
				t.Errorf("%d %s", code, stderr)
			}
			if _, _, stderr := call(t, admin, "groups", "explain", "raeders"); !strings.HasSuffix(stderr, "did you mean readers?\n") {
				t.Error(stderr)
			}
		}
	})
}

func TestExplainNamesMembersThatBypassTheSidecars(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		_, s := run(t, t.TempDir(), kafka.Addrs())
		join := func(addr, id string) {
			consumer := cmdtest.Client(t, addr, kgo.ConsumerGroup("orders"), kgo.ConsumeTopics("t"), kgo.ClientID(id),
				kgo.HeartbeatInterval(100*time.Millisecond), kgo.FetchMaxWait(50*time.Millisecond))
			wait.For(t, id+" joins", func() bool {
				_, generation := consumer.GroupMetadata()
				return generation > 0
			})
		}
		join(kafka.Addrs()[0], "old")
		join(s.Addr(), "new")
		explain := []string{"groups", "explain", "-v", "orders", "--admin", s.Status().Admin}
		out := awaitOutput(t, "Still bypassing the sidecars: old at 127.0.0.1", explain...)
		if !regexp.MustCompile(`old at \S+ \(bypasses the sidecars\)`).MatchString(out) ||
			!regexp.MustCompile(`new at \S+ is assigned`).MatchString(out) {
			t.Error("only the direct member must be marked")
		}
		awaitOutput(t, `"direct_members": [`, append(explain, "-o", "json")...)
	})
}
