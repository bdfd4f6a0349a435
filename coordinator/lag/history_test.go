package lag

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// steadyUpstream is an upstream whose logs all receive one record per second from began on. Records before start are
// deleted.
type steadyUpstream struct {
	api.Requester
	began      time.Time
	now        time.Time
	start      int64
	leaderless map[int32]bool
	down       error
	requests   atomic.Int64
}

func (u *steadyUpstream) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	u.requests.Add(1)
	if u.down != nil {
		return nil, u.down
	}
	resp := kmsg.NewPtrListOffsetsResponse()
	for _, t := range req.(*kmsg.ListOffsetsRequest).Topics {
		topic := kmsg.ListOffsetsResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			one := kmsg.ListOffsetsResponseTopicPartition{Partition: p.Partition}
			switch end := int64(u.now.Sub(u.began) / time.Second); {
			case u.leaderless[p.Partition]:
				one.ErrorCode = kerr.LeaderNotAvailable.Code
			case p.Timestamp == listoffsets.Earliest:
				one.Offset = u.start
			case p.Timestamp == listoffsets.Latest:
				one.Offset = end
			default:
				if one.Offset = max(u.start, int64(time.UnixMilli(p.Timestamp).Sub(u.began)/time.Second)); one.Offset >= end {
					one.Offset = -1
				}
			}
			topic.Partitions = append(topic.Partitions, one)
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp, nil
}

// formatLagHistory formats each partition's lag at each sample, and the total.
func formatLagHistory(c *History) string {
	text := func(all []*int64) string {
		var parts []string
		for _, n := range all {
			if n == nil {
				parts = append(parts, "-")
			} else {
				parts = append(parts, fmt.Sprint(*n))
			}
		}
		return strings.Join(parts, " ")
	}
	var lines []string
	for _, p := range c.Partitions {
		lines = append(lines, fmt.Sprintf("%s/%d at %s lag %s", p.Topic, p.Partition, text(p.Offsets), text(p.Lag)))
	}
	return strings.Join(append(lines, "all "+text(c.Lag)), "\n")
}

// Partition 0 is read to the end at each commit. Partition 1 stalls from the second minute, so its lag grows, and is
// reset to the end in the fifth. Partition 2 has no leader, and partition 3 was deleted.
func TestLagIsMeasuredAtCommitsAndGrowsWithoutThem(t *testing.T) {
	began := time.Unix(1_800_000_000, 0).Truncate(time.Hour)
	at := func(s int64) time.Time { return began.Add(time.Duration(s) * time.Second) }
	past := &CommitHistory{Group: "g", Now: at(330)}
	for s := int64(5); s <= 330; s += 5 {
		past.Commits = append(past.Commits, group.Commit{Topic: "t", Partition: 0, Offset: s, At: at(s)})
		if s < 120 || s == 270 {
			past.Commits = append(past.Commits, group.Commit{Topic: "t", Partition: 1, Offset: s - 2, At: at(s)})
		}
	}
	past.Commits = append(past.Commits, group.Commit{Topic: "t", Partition: 2, Offset: 7, At: at(10)}, group.Commit{Topic: "t", Partition: 3, Offset: 7, At: at(10)}, group.Commit{Topic: "t", Partition: 3, Offset: -1, At: at(70)})
	newestFirst(past)
	upstream := &steadyUpstream{began: began, now: past.Now, leaderless: map[int32]bool{2: true}}
	c := past.Sample(began, at(1000), time.Minute, nil)
	c.FindLag(t.Context(), upstream)
	want := `t/0 at 60 120 180 240 300 330 lag 0 0 0 0 0 0
t/1 at 58 113 113 113 268 268 lag 2 2 67 127 2 62
t/2 at 7 7 7 7 7 7 lag - - - - - -
t/3 at 7 - - - - - lag 3 - - - - -
all 5 2 67 127 2 62`
	if got := formatLagHistory(c); got != want || !strings.Contains(c.Trouble, "t-2: LEADER_NOT_AVAILABLE") || !c.Oldest.Equal(at(5)) || c.Moments[5] != past.Now {
		t.Errorf("%s\n%s %v", got, c.Trouble, c.Oldest)
	}
}

func newestFirst(p *CommitHistory) {
	for i, j := 0, len(p.Commits)-1; i < j; i, j = i+1, j-1 {
		p.Commits[i], p.Commits[j] = p.Commits[j], p.Commits[i]
	}
}

// When space is short, the log keeps one commit per five minutes for a busy group. The gaps must not look like stalls.
func TestThinnedCommitsDoNotShowAsLag(t *testing.T) {
	began := time.Unix(1_800_000_000, 0).Truncate(time.Hour)
	past := &CommitHistory{Now: began.Add(2 * time.Hour)}
	for s := int64(3); s < 7200; s += 300 {
		past.Commits = append(past.Commits, group.Commit{Topic: "t", Offset: s, At: began.Add(time.Duration(s) * time.Second)})
	}
	newestFirst(past)
	c := past.Sample(began, began.Add(time.Hour), time.Minute, nil)
	c.FindLag(t.Context(), &steadyUpstream{began: began, now: past.Now})
	if got := formatLagHistory(c); !strings.HasSuffix(got, "all 0 0 0 0 0 0 0 0 0 0 0 0") {
		t.Error(got)
	}
}

func TestLagIsUnknownWithoutUpstreamData(t *testing.T) {
	began := time.Unix(1_800_000_000, 0).Truncate(time.Hour)
	past := &CommitHistory{Now: began.Add(5 * time.Minute), Commits: []group.Commit{{Topic: "t", Offset: 10, At: began.Add(10 * time.Second)}}}
	for name, of := range map[string]struct {
		upstream *steadyUpstream
		now      []group.OffsetDescription
		want     string
	}{
		"records were deleted":     {&steadyUpstream{start: 150}, nil, "t/0 at 10 10 10 10 10 lag - - 170 230 290\nall - - 170 230 290"},
		"upstream is down":         {&steadyUpstream{down: errors.New("no broker answers")}, nil, "t/0 at 10 10 10 10 10 lag - - - - -\nall - - - - -"},
		"only transaction markers": {&steadyUpstream{}, []group.OffsetDescription{{Topic: "t", Offset: 10, NothingUntil: 200}}, "t/0 at 10 10 10 10 10 lag 0 0 0 40 100\nall 0 0 0 40 100"},
	} {
		of.upstream.began, of.upstream.now = began, past.Now
		c := past.Sample(began, past.Now, time.Minute, of.now)
		c.FindLag(t.Context(), of.upstream)
		if got := formatLagHistory(c); got != of.want || (c.Trouble == "") != (of.upstream.down == nil) {
			t.Errorf("%s: %s %s", name, got, c.Trouble)
		}
	}
}

func TestLagHistoryLimitsUpstreamLookups(t *testing.T) {
	past := &CommitHistory{Now: time.Now()}
	for p := range int32(1200) {
		past.Commits = append(past.Commits, group.Commit{Topic: "t", Partition: p, At: past.Now.Add(-time.Hour)})
	}
	upstream := &steadyUpstream{began: past.Now.Add(-time.Hour), now: past.Now}
	c := past.Sample(past.Now.Add(-30*24*time.Hour), past.Now, time.Second, nil)
	c.FindLag(t.Context(), upstream)
	if lookups := int(upstream.requests.Load()) * len(c.Partitions); lookups > maxHistoryLookups+3*maxHistoryPartitions || c.More != 200 || len(c.Moments) < 5 {
		t.Errorf("%d lookups for %d samples, %d more", lookups, len(c.Moments), c.More)
	}
}

// A seek's event outlives the commits around it. The lag must not be drawn as if the group had stopped there.
func TestLagIsUnknownAfterSeekThatTheLogLacks(t *testing.T) {
	began := time.Now().Truncate(time.Hour)
	soughtAt, now := began.Add(30*time.Second), began.Add(4*time.Minute)
	newest := group.Commit{Topic: "t", Offset: 225, At: began.Add(230 * time.Second)}
	sought := group.Commit{Topic: "t", Offset: 10, At: soughtAt}

	for want, logged := range map[string][]group.Commit{
		"t/0 at - - - 225 lag - - - 5":         {newest},
		"t/0 at 10 10 10 225 lag 20 110 170 5": {newest, sought},
	} {
		past := &CommitHistory{Now: now, Commits: logged}
		past.AddEvents([]group.Event{{Action: group.SeekAction, At: soughtAt,
			Moves: []group.Move{{Topic: "t", From: 30, To: 10, Written: soughtAt.UnixMilli()}}}})
		sampled := past.Sample(began, now, time.Minute, nil)
		sampled.FindLag(t.Context(), &steadyUpstream{began: began, now: now})
		if got := formatLagHistory(sampled); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
