package group

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestClientIDsOfOneReleaseHaveOneName(t *testing.T) {
	for id, want := range map[string]string{
		"":                               "",
		"rdkafka":                        "rdkafka",
		"consumer-billing-17":            "consumer-billing-*",
		"app1-v2":                        "app*-v2",
		"app_v2_3":                       "app_v2_*",
		"billing-1.4.2-3":                "billing-1.4.2-*",
		"billing-v1.5.0-rc1":             "billing-v1.5.0-rc1",
		"billing-build-417-0":            "billing-build-417-*",
		"billing-3fa9c1e":                "billing-3fa9c1e",
		"billing-7d9f8b6c5d-xkqzp":       "billing-7d9f8b6c5d-*",
		"billing-7d9f8b6c5d-v2456":       "billing-7d9f8b6c5d-*",
		"billing-5c7b9d8f4-2x7lq-0":      "billing-5c7b9d8f4-*-*",
		"app_billing-78b999b4b5-xkzqw_1": "app_billing-78b999b4b5-*_*",
		"app_billing-78b999b4b5-2x7lq_1": "app_billing-78b999b4b5-*_*",
		"billing-xkzqw_v2":               "billing-*_v2",
		"agent-xkqzp":                    "agent-*",
		"billing@10.0.3.17":              "billing@*",
		"billing@3f2a9c81d07e":           "billing@*",
		"billing-1712345678.123":         "billing-*.*",
		"billing-4194303":                "billing-*",
		"a\nb":                           "a?b",
		strings.Repeat("long-", 10000):   strings.Repeat("long-", 24),
		"app-v2-deadbeef-abcd-4bcd-abcd-0123456789ab-StreamThread-1-consumer": "app-v2-*-StreamThread-*-consumer",
	} {
		if got := releaseOfClient(id); got != want {
			t.Errorf("%.80q is named %q, want %q", id, got, want)
		}
	}
}

// releaseWorld is a KIP-848 group whose members each have a sidecar of their own name.
type releaseWorld struct {
	t         *testing.T
	state     *State
	topic     *oneTopic
	now       time.Time
	revisions map[string]string
	epochs    map[string]int32
}

var releasesBegin = time.UnixMilli(1e12)

func newReleaseWorld(t *testing.T) *releaseWorld {
	w := &releaseWorld{t: t, now: releasesBegin, revisions: map[string]string{}, epochs: map[string]int32{}}
	w.topic = &oneTopic{id: [16]byte{1}, partitions: 1}
	cfg := DefaultConfig()
	cfg.Catalog = w.topic
	cfg.Revision = func(via string) (string, bool) {
		revision, isKnown := w.revisions[via]
		return revision, isKnown
	}
	w.state = NewState(cfg)
	w.failOver()
	return w
}

func (w *releaseWorld) failOver() {
	w.state.Activate(w.now, w.state.term+1)
	w.state.Tick(w.now)
}

func (w *releaseWorld) at(seconds int) {
	w.now = releasesBegin.Add(time.Duration(seconds) * time.Second)
}

func (w *releaseWorld) send(member string, epoch int32) Effects {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.MemberEpoch = 1, "g", member, epoch
	req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	if epoch == joinEpoch {
		req.RebalanceTimeoutMillis = 60_000
		req.SubscribedTopicNames = []string{"t"}
	}

	effects := w.state.Step(w.now, Input{Call: 1, Request: req, Client: Client{ID: member, Via: member}, Topics: w.topic})
	response := effects.Replies[0].Response.(*kmsg.ConsumerGroupHeartbeatResponse)
	if response.ErrorCode != 0 {
		w.t.Fatalf("%s got error %d", member, response.ErrorCode)
	}
	w.epochs[member] = response.MemberEpoch
	w.state.Tick(w.now)
	return effects
}

func (w *releaseWorld) join(member, revision string) {
	w.revisions[member] = revision
	w.send(member, joinEpoch)
}

func (w *releaseWorld) heartbeat(member string) Effects { return w.send(member, w.epochs[member]) }
func (w *releaseWorld) leave(member string)             { w.send(member, leaveEpoch) }

func (w *releaseWorld) releases() (all []string) {
	for _, r := range decodeReleases(w.state.Lookup(ReleasesRecord, "g")) {
		text := fmt.Sprint(r.Name, " ", r.Joined.Sub(releasesBegin), "..")
		if !r.Left.IsZero() {
			text += r.Left.Sub(releasesBegin).String()
		}
		if r.JoinedEarlier {
			text += " earlier"
		}
		if r.IncludesOthers {
			text += " others"
		}
		all = append(all, text)
	}
	return all
}

func (w *releaseWorld) expect(want ...string) {
	w.t.Helper()
	if got := w.releases(); !slices.Equal(got, want) {
		w.t.Errorf("the releases are %q, want %q", got, want)
	}
}

func TestRollbackKeepsTheBadRelease(t *testing.T) {
	w := newReleaseWorld(t)
	w.join("a", "good")
	w.at(1)
	w.join("b", "bad")
	w.at(2)
	w.leave("a")
	w.expect("good 0s..2s", "bad 1s..")

	w.at(3)
	w.join("c", "good")
	w.at(4)
	w.leave("b")
	w.expect("good 0s..", "bad 1s..4s")
}

func TestReleaseEndsAfterAFailoverOnlyWhenEveryMemberIsKnown(t *testing.T) {
	w := newReleaseWorld(t)
	w.join("a", "good")
	w.at(1)
	w.join("b", "bad")

	w.at(2)
	w.failOver()
	w.at(40)
	w.heartbeat("a")
	w.expect("good 0s..", "bad 1s..")

	// The session of b expires.
	w.at(50)
	w.state.Tick(w.now)
	w.state.Tick(w.now)
	w.expect("good 0s..", "bad 1s..50s")
}

func TestReleaseStartsAtTheJoinAlthoughGossipIsLate(t *testing.T) {
	w := newReleaseWorld(t)
	w.send("a", joinEpoch)
	w.expect()

	w.at(2)
	w.revisions["a"] = "v1"
	if effects := w.heartbeat("a"); len(effects.Records) > 0 {
		t.Error("the heartbeat has to wait for a record")
	}
	w.expect("v1 0s..")
}

func TestReleaseThatJoinedUnderAnOlderSidecarHasNoStart(t *testing.T) {
	w := newReleaseWorld(t)
	w.join("a", "v2")
	w.state.Apply(Record{Key: ReleasesRecord.key("g")})

	w.at(5)
	w.failOver()
	w.join("b", "v2")
	w.heartbeat("a")
	w.expect("v2 5s.. earlier")
}

func TestFirstReleaseOfAGroupWithOffsetsHasNoStart(t *testing.T) {
	w := newReleaseWorld(t)
	offset := committedOffset{offset: 7, committedAt: w.now.UnixMilli(), expiresAt: -1}
	w.state.Apply(Record{Key: appendOffsetKey(nil, "g", "t", 0), Value: offset.encode()})

	w.at(5)
	w.join("a", "v2")
	w.at(6)
	w.join("b", "v3")
	w.expect("v2 5s.. earlier", "v3 6s..")
}

func TestReleasePrecedesItsCommitsOnASlowerClock(t *testing.T) {
	w := newReleaseWorld(t)
	w.at(60)
	w.join("a", "v2")
	w.at(20)
	w.failOver()
	w.expect("v2 20s..")
}

func TestCrashLoopKeepsItsStartAndStaysBounded(t *testing.T) {
	w := newReleaseWorld(t)
	w.join("a", "good")
	w.leave("a")
	crashLoop := func(from int, name func(int) string) {
		for i := range 200 {
			w.at(from + i)
			w.join(name(i), "")
			w.leave(name(i))
		}
	}

	crashLoop(60, func(i int) string { return fmt.Sprint("app-", i) })
	w.expect("good 0s..0s", "app-* 1m0s..4m19s")

	crashLoop(600, func(i int) string { return strings.Repeat("x", 1+i/20) + string(rune('g'+i%20)) })
	got := w.releases()
	if len(got) != maxReleases || got[1] != "app-* 1m0s..4m19s" || !strings.HasPrefix(got[2], "xg 10m0s..") {
		t.Errorf("the releases are %q, want %d that include the start of each crash loop", got, maxReleases)
	}
}

func TestReleasesExpireWithTheirGroup(t *testing.T) {
	w := newReleaseWorld(t)
	w.join("a", "v1")
	w.leave("a")
	w.at(3600)
	w.state.Tick(w.now)
	w.expect()
}
