package groups_test

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
)

// addKilledMember leaves behind a member that looks killed. It uses a static member, which sends no LeaveGroup.
func addKilledMember(t *testing.T, addr, group string, session time.Duration) {
	t.Helper()
	consumer := cmdtest.Client(t, addr, kgo.ConsumerGroup(group), kgo.ConsumeTopics("t"), kgo.ClientID("worker-7"),
		kgo.InstanceID("i"), kgo.SessionTimeout(session),
		kgo.HeartbeatInterval(session/10), kgo.FetchMaxWait(50*time.Millisecond), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err := consumer.PollFetches(context.Background()).Err(); err != nil {
		t.Fatal(err)
	}
	consumer.Close()
}

func TestWaitFlagWaitsForKilledConsumer(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off", "--group-min-session-timeout", "1s")
		env := []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
		addKilledMember(t, s.Addr(), "g", time.Minute)
		want := regexp.MustCompile(`g: the group has 1 member, worker-7 at 127\.0\.0\.1 \(last heartbeat \d+s ago\); ` +
			`add --live to keep them running, or stop its consumers first\. ` +
			`If they were killed, their sessions expire by \d\d:\d\d:\d\d\S+, in (1m0s|5\ds): retry then, or use --execute --wait 1m(\d0s)?\n`)
		if code, _, stderr := call(t, env, "groups", "seek", "g", "--topic", "t", "--to", "3", "--execute"); code != exit.Failed || !want.MatchString(stderr) {
			t.Errorf("%d %s", code, stderr)
		}
		for _, command := range []string{"seek w --topic t --to 3", "delete w"} {
			addKilledMember(t, s.Addr(), "w", time.Second)
			code, out, stderr := call(t, env, append([]string{"groups"}, strings.Fields(command+" --execute --wait 20s")...)...)
			if code != exit.OK || !strings.Contains(stderr, "waiting up to 20s for group w to become empty; it has 1 member, worker-7 at 127.0.0.1\n") {
				t.Errorf("%s: %d %s%s", command, code, out, stderr)
			}
		}

		// A member that heartbeats during the wait is alive, so a longer wait is not suggested.
		consumer := cmdtest.Client(t, s.Addr(), kgo.ConsumerGroup("busy"), kgo.ConsumeTopics("t"),
			kgo.HeartbeatInterval(50*time.Millisecond), kgo.FetchMaxWait(50*time.Millisecond),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		if err := consumer.PollFetches(context.Background()).Err(); err != nil {
			t.Fatal(err)
		}
		if code, _, stderr := call(t, env, "groups", "seek", "busy", "--topic", "t", "--to", "3", "--execute", "--wait", "300ms"); code != exit.Failed || !strings.HasSuffix(stderr, "stop its consumers first\n") {
			t.Errorf("%d %s", code, stderr)
		}
		// A plain broker does not report a member's last heartbeat.
		addKilledMember(t, kafka.Addrs()[0], "direct", time.Minute)
		expectError(t, nil, exit.Failed, "A killed consumer remains a member until session.timeout.ms expires (45s by default)",
			"groups", "delete", "direct", "--bootstrap", kafka.Addrs()[0])
	})
}
