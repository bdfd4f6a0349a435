package main

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// inOnePod runs test with a cluster of one pod, and a group that has a member there.
func inOnePod(t *testing.T, test func(*testing.T, *sidecartest.Pod, *backlogReader)) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 1)
		r := newBacklogReader(t, cluster, classicProtocol)
		r.start(cluster.Pods...)
		r.awaitBalance()
		test(t, cluster.Pods[0], r)
	})
}

func expectInOutput(t *testing.T, out string, wanted ...string) {
	t.Helper()
	for _, want := range wanted {
		if !strings.Contains(out, want) {
			t.Errorf("want %q in\n%s", want, out)
		}
	}
}

func reportIn(t *testing.T, pod *sidecartest.Pod, id string) (r report.Report) {
	t.Helper()
	if err := json.Unmarshal([]byte(pod.Output("groups", "describe", id, "-o", "json")), &r); err != nil {
		t.Fatal(err)
	}
	return r
}

func httpGetIn(t *testing.T, pod *sidecartest.Pod, path string) (status int, body string) {
	t.Helper()
	client := http.Client{Transport: &http.Transport{DialContext: pod.Host.Net().Dial, DisableKeepAlives: true}}
	resp, err := client.Get("http://" + pod.Sidecar.HTTPAddr() + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

func TestThrottleRejectsBadFlags(t *testing.T) {
	for flags, want := range map[string]string{
		"":                      "--rate needs a whole number",
		"--rate 0":              "groups pause",
		"--rate -5":             "--rate needs a whole number",
		"--rate 0.5":            "--rate needs a whole number",
		"--rate 2000000000":     "from 1 to 1000000000",
		"--rate off --until 5m": "remove --until",
		"--rate 5 --until soon": "--until",
	} {
		program.ExpectError(t, nil, exit.Usage, want, strings.Fields("groups throttle g "+flags)...)
	}
}

func TestThrottleHasAPlanAndAnUndo(t *testing.T) {
	inOnePod(t, func(t *testing.T, pod *sidecartest.Pod, r *backlogReader) {
		limit := func() *group.Limit {
			if described := reportIn(t, pod, r.name); described.IsLimited() {
				return described.Control.Limit
			}
			return nil
		}
		undo := func(flags ...string) {
			var result struct{ Undo []struct{ Args []string } }
			if err := json.Unmarshal([]byte(r.throttle(append(flags, "-o", "json")...)), &result); err != nil {
				t.Fatal(err)
			}
			pod.Output(result.Undo[0].Args[1:]...)
		}

		expectInOutput(t, pod.Output("groups", "throttle", r.name, "--rate", "200"),
			"to 200 records a second", "revoke their partitions once", "add --execute")
		expectInOutput(t, r.throttle("--rate", "off"), "has no rate limit", "Nothing was changed.")
		undo("--rate", "200")
		if got := limit(); got != nil {
			t.Fatalf("after a dry run and an undo, the limit is %+v", got)
		}

		r.throttle("--rate", "50", "--until", "1h", "--user", "ann", "--reason", "slow database")
		want := *limit()
		for _, rate := range []string{"10", "1000", "off"} {
			undo("--rate", rate, "--user", "bob")
			if got := limit(); got == nil || got.Rate != 50 || got.Author != want.Author || !got.Until.Equal(want.Until) {
				t.Errorf("after the undo of --rate %s, the limit is %+v, want %+v", rate, got, want)
			}
		}

		expectInOutput(t, r.throttle("--rate", "1000", "--until", "1m", "--user", "bob"),
			"The previous limit was 50 records a second", "by ann: slow database",
			"warning: the replaced limit of 50 records a second by ann would have lasted longer")
	})
}

// With a revocation, that consumer would continue at the end of the log.
func TestThrottleRevokesNothingIfABeginningIsUnknown(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		g := startQuietGroup(t, cluster, protocol)
		g.restartSidecar(cluster.Pods[0])
		g.expectNoRebalance(cluster.Pods[:1], func() {
			throttle := cluster.Pods[0].Command("groups", "throttle", g.name, "--rate", "5", "--execute")
			if code := throttle.Wait(t); code != exit.Partial {
				t.Errorf("the throttle has exited with %d, want %d", code, exit.Partial)
			}
			expectInOutput(t, throttle.Stdout.String(), "prefetched are not slowed, because a partition has no offset")
		})
		g.expectOffsets(groupOffsets{1, -1, -1, -1, -1, -1})
	})
}

func TestLimitCoversAFetchThatWasAlreadyWaiting(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 1)
		g := startQuietGroup(t, cluster, classicProtocol)
		member := g.members[cluster.Pods[0]]
		time.Sleep(time.Second)
		cluster.Pods[0].Output("groups", "throttle", g.name, "--rate", "5", "--execute")

		g.produce(groupOffsets{committedPartition: 1000})
		if got := g.poll(member); len(got) != 1 || got[0].Offset != 1 {
			t.Errorf("the first poll has returned %d records, want only the next one", len(got))
		}
	})
}

func TestThrottleNeedsForceToSlowAnotherGroup(t *testing.T) {
	inOnePod(t, func(t *testing.T, pod *sidecartest.Pod, r *backlogReader) {
		other := pod.Client(kgo.ConsumerGroup("audit"), kgo.ConsumeTopics(r.name), kgo.ClientID(pod.Name))
		defer other.Close()
		wait.For(t, "the other group", func() bool { _, generation := other.GroupMetadata(); return generation > 0 })

		refused := pod.Command("groups", "throttle", r.name, "--rate", "5", "--execute")
		if code := refused.Wait(t); code != exit.Failed {
			t.Errorf("the command has exited with %d", code)
		}
		expectInOutput(t, refused.Stderr.String(), "group audit reads one of its topics", "--force")
		r.throttle("--rate", "5", "--force")
		expectInOutput(t, r.throttle("--rate", "off"), "--force")
	})
}

func TestThrottleIgnoresAnotherGroupWhoseTopicsAreNotKnownYet(t *testing.T) {
	inOnePod(t, func(t *testing.T, pod *sidecartest.Pod, r *backlogReader) {
		client := pod.Client(kgo.ClientID(pod.Name))
		defer client.Close()
		join := func(member string) (*kmsg.JoinGroupResponse, error) {
			req := &kmsg.JoinGroupRequest{Group: "audit", MemberID: member, ProtocolType: "consumer", SessionTimeoutMillis: 45_000,
				RebalanceTimeoutMillis: 60_000, Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}}}
			return req.RequestWith(t.Context(), client)
		}

		// The first rebalance waits for the member id that is not used.
		_, _ = join("")
		second, err := join("")
		if err != nil {
			t.Fatal(err)
		}
		go join(second.MemberID)
		wait.For(t, "the other group's first rebalance", func() bool {
			return strings.Contains(pod.Output("groups", "list"), "PreparingRebalance")
		})

		r.throttle("--rate", "5")
	})
}

func TestHandoverEndsARateLimitForGood(t *testing.T) {
	inOnePod(t, func(t *testing.T, pod *sidecartest.Pod, r *backlogReader) {
		r.throttle("--rate", "5")
		pod.Output("handover", r.name, "--execute")
		expectInOutput(t, pod.Output("groups", "history", r.name, "--events"), "ends the limit of 5", "was handed over")

		r.stop(pod)
		r.cluster.Destroy(pod)
		r.cluster.Replenish(1)
		r.start(r.cluster.Pods...)
		r.awaitBalance()
		if described := reportIn(t, r.cluster.Pods[0], r.name); described.IsLimited() {
			t.Errorf("the limit has come back: %+v", described.Control.Limit)
		}
	})
}

func TestGroupWithoutMembersCanBeLimited(t *testing.T) {
	inOnePod(t, func(t *testing.T, pod *sidecartest.Pod, r *backlogReader) {
		r.stop(pod)
		r.produce(allAt(1000))
		time.Sleep(5 * time.Minute)
		r.throttle("--rate", "20")
		time.Sleep(5 * time.Minute)

		r.expectAtMost(20, func() {
			r.start(pod)
			r.awaitBalance()
		})
		r.expectRate(20)
	})
}

// The application has committed before, and then waits for a batch that takes minutes to fill.
func TestLimitedGroupIsShownAndIsNotCalledStuck(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 1)
		pod := cluster.Pods[0]
		r := newBacklogReader(t, cluster, classicProtocol)
		r.joinAll(cluster.Pods)
		for offset := range int64(3) {
			r.produce(allAt(1))
			r.commitAll(offset + 1)
			time.Sleep(15 * time.Second)
		}
		r.throttle("--rate", "1", "--user", "ann", "--reason", "slow database")
		r.produce(allAt(2000))

		expectNoAlarm := func() {
			t.Helper()
			explained := pod.Output("groups", "explain", r.name, "-v")
			for _, word := range []string{"stall", "stuck", "stopped", "backfill", "consumers"} {
				if strings.Contains(explained, word) {
					t.Fatalf("want no %q in\n%s", word, explained)
				}
			}
			if status, body := httpGetIn(t, pod, "/livez?consumers"); status != http.StatusOK {
				t.Fatalf("the probe responds with %d: %s", status, body)
			}
		}
		for range 20 {
			time.Sleep(30 * time.Second)
			expectNoAlarm()
		}

		for _, command := range [][]string{{"list"}, {"describe", r.name}, {"explain", r.name}} {
			expectInOutput(t, pod.Output(append([]string{"groups"}, command...)...), "1 record a second", "by ann: slow database")
		}
		pod.Output("groups", "explain", r.name, "--check")
		_, metrics := httpGetIn(t, pod, "/metrics")
		expectInOutput(t, metrics, `offset_sidecar_group_rate_limit{group="`+r.name+`"} 1`)

		// Without the limit, it has the usual time for its next commit.
		r.throttle("--rate", "off")
		time.Sleep(15 * time.Second)
		if status := reportIn(t, pod, r.name).Status; status == "stalled" {
			t.Error("the group is stalled as soon as the limit has ended")
		}
		time.Sleep(2 * time.Minute)
		if status := reportIn(t, pod, r.name).Status; status != "stalled" {
			t.Errorf("two minutes after the limit, the group is %q, want stalled", status)
		}
	})
}
