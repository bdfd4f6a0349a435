package report

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// These explanations cover groups with unhealthy partitions. They are the first thing users read, so they are spelled
// out in full.
func TestGroupWithoutProgressIsExplained(t *testing.T) {
	now := time.Date(2030, 1, 2, 15, 4, 5, 0, time.UTC)
	ago := func(minutes int) time.Time { return now.Add(-time.Duration(minutes) * time.Minute) }
	at := func(partition int32, status string, offset, lag int64, since int) group.OffsetDescription {
		o := group.OffsetDescription{Topic: "orders", Partition: partition, Offset: offset, Committed: ago(since), Status: status, StatusSince: ago(since)}
		if offset >= 0 {
			o.Lag = &lag
		}
		return o
	}
	seconds := 720.0
	behind := at(0, "behind", 5000, 16000, 30)
	behind.Behind = &seconds
	again := at(0, "stalled", 1200, 16000, 21)
	again.Committed = now.Add(-3 * time.Second)
	for name, test := range map[string]struct {
		members int // of orders-0, orders-1 and so on; -1: one that polled 3 minutes ago, -2: one that has been silent for 42 s
		offsets []group.OffsetDescription
		want    string
	}{
		"one partition stands": {2, []group.OffsetDescription{at(0, "stalled", 1200, 16000, 21), at(1, "moving", 3000, 5, 1), at(2, "uncommitted", -1, 0, 21)}, `
The group is not well, as it stands still in 1 of 3 partitions: 2 members have had their partitions for 5 minutes.
stalled: orders-0 has stood at 1,200 for 21 minutes while 16,000 records wait; its member is consumer-0 at 10.0.0.7
see the log of consumer-0 at 10.0.0.7, and what it does with the record at offset 1200 of orders-0: it has committed nothing there since, but was heard from 0 seconds ago
if that record cannot be processed, stop the group's consumers and skip it: 'offset-sidecar groups seek shop --topic orders:0 --to 1201 --execute'`},
		"its batches may take that long": {-1, []group.OffsetDescription{at(0, "stalled", 1200, 16000, 3)}, `
The group is not well, as it stands still in 1 of 1 partition: 1 member has had its partitions for 5 minutes.
stalled: orders-0 has stood at 1,200 for 3 minutes while 16,000 records wait; its member is consumer-0 at 10.0.0.7, which may be busy with the records of one poll until 15:06:05Z (2 minutes from now), as its max.poll.interval.ms is 5m0s
see the log of consumer-0 at 10.0.0.7, unless it takes that long for the records of one poll: with fewer at a time (max.poll.records) it would commit sooner`},
		"its member is silent": {-2, []group.OffsetDescription{at(0, "stalled", 1200, 16000, 3)}, `
The group has been stable for 5 minutes, but consumer-0 at 10.0.0.7 was last heard from 42 seconds ago: unless it is heard from again, it is removed in 3 seconds.
stalled: orders-0 has stood at 1,200 for 3 minutes while 16,000 records wait; its member is consumer-0 at 10.0.0.7
see whether consumer-0 at 10.0.0.7 still runs, and what it did with the record at offset 1200 of orders-0`},
		"it commits the same again and again": {1, []group.OffsetDescription{again}, `
The group is not well, as it stands still in 1 of 1 partition: 1 member has had its partitions for 5 minutes.
stalled: orders-0 has stood at 1,200 for 21 minutes while 16,000 records wait; its member is consumer-0 at 10.0.0.7
see the log of consumer-0 at 10.0.0.7: it commits offset 1200 of orders-0 again and again, so it is paused there, or fails at that record each time
if that record cannot be processed, stop the group's consumers and skip it: 'offset-sidecar groups seek shop --topic orders:0 --to 1201 --execute'`},
		"never commits": {2, []group.OffsetDescription{at(0, "uncommitted", -1, 0, 8), at(1, "uncommitted", -1, 0, 8)}, `
The group is not well, as nothing was ever committed in 2 of 2 partitions: 2 members have had their partitions for 5 minutes.
uncommitted: consumer-0 at 10.0.0.7 has had orders-0 for 8 minutes and has never committed there, though there are records; the same in 1 other partition
have consumer-0 at 10.0.0.7 commit what it has processed, by enable.auto.commit or in its own code: otherwise it restarts where auto.offset.reset says`},
		"never committed, and has gone": {0, []group.OffsetDescription{at(0, "unread", -1, 0, 8), at(1, "unread", -1, 0, 8)}, `
The group has had no members for 5 minutes; it has no committed offsets, so its next members begin where their auto.offset.reset says.
unread: nobody reads orders-0 now, and those who did have never committed there, though there are records; the same in 1 other partition
have its consumers commit what they have processed, by enable.auto.commit or in their own code: otherwise they begin where auto.offset.reset says each time
start the group's consumers; or if nobody needs it any more, delete it: 'offset-sidecar groups delete shop --execute'`},
		"nobody is there": {0, []group.OffsetDescription{at(0, "unread", 50, 1, 150), at(1, "unread", 70, 1999, 180), at(2, "idle", 3, 0, 0)}, `
The group has had no members for 5 minutes; its offsets in 3 partitions are kept.
unread: 2,000 records wait in 2 partitions, and nobody reads them: the group has no members, and has committed nothing for 2 hours
start the group's consumers; or if nobody needs it any more, delete it: 'offset-sidecar groups delete shop --execute'`},
		"nobody has a partition": {1, []group.OffsetDescription{at(0, "moving", 50, 1, 1), at(1, "unread", 70, 1999, 180)}, `
The group is not well, as nobody has read 1 of 2 partitions: 1 member has had its partitions for 5 minutes.
unread: no member has orders-1, and nobody commits there, though there are records to read
see whether the members should read orders: they do not subscribe to it, or have not noticed new partitions yet (metadata.max.age.ms). If not, delete the group's offsets there: kafka-consumer-groups.sh --delete-offsets`},
		"a member has come a moment ago": {1, []group.OffsetDescription{at(0, "unread", 50, 1999, 180)}, `
The group is not well, as nobody has read 1 of 1 partition: 1 member has had its partitions for 5 minutes.
unread: orders-0 has stood at 50 for 3 hours while 1,999 records wait`},
		"a partition is new": {1, []group.OffsetDescription{at(0, "idle", 50, 0, 180), at(1, "unread", -1, 0, 8)}, `
The group is not well, as nobody has read 1 of 2 partitions: 1 member has had its partitions for 5 minutes.
unread: no member has orders-1, and nobody commits there, though there are records to read
orders-1 is probably new: the members notice new partitions within metadata.max.age.ms (librdkafka: topic.metadata.refresh.interval.ms), or when they are restarted`},
		"falls behind": {1, []group.OffsetDescription{behind, at(1, "moving", 70, 3, 1)}, `
The group is not well, as it falls behind in 1 of 2 partitions: 1 member has had its partitions for 5 minutes.
behind: more is written to orders-0 than the group reads: 16,000 records wait, the first of them for 12 minutes
start more members (now 1, for 2 partitions), or have them do less for each record`},
		"well": {1, []group.OffsetDescription{at(0, "moving", 50, 7, 1), at(1, "idle", 70, 0, 0)}, `
The group is well: 1 member has had its partitions for 5 minutes.
moving: it reads, and 7 records wait`},
		"has caught up since the last look": {1, []group.OffsetDescription{at(0, "stalled", 50, 0, 1)}, `
The group is well: 1 member has had its partitions for 5 minutes.
idle: there is nothing left to read`},
		"has more to read than at the last look": {1, []group.OffsetDescription{at(0, "idle", 50, 1, 1)}, `
The group is well: 1 member has had its partitions for 5 minutes.
moving: it reads, and 1 record waits`},
		"not looked at yet": {1, []group.OffsetDescription{at(0, "", 50, 1, 1)}, `
The group is well: 1 member has had its partitions for 5 minutes.
`},
	} {
		r := &Report{Now: now, Known: true, Home: "here"}
		r.Group, r.State, r.ProtocolType, r.Protocol, r.Since, r.Offsets = "shop", "Stable", "consumer", "range", ago(5), test.offsets
		for i := range int32(max(test.members, min(1, -test.members))) {
			m := group.MemberDescription{Doing: group.Consuming, Heard: now, SessionTimeout: 45_000, Partitions: []group.TopicPartitions{{Topic: "orders", Partitions: []int32{i}}}}
			m.Client, m.Host = "consumer-"+string('0'+i), "10.0.0.7"
			switch test.members {
			case -1:
				m.Polled, m.RebalanceTimeout = ago(3), 300_000
			case -2:
				m.Heard = now.Add(-42 * time.Second)
			}
			r.Members = append(r.Members, m)
		}
		if test.members == 0 {
			r.State = "Empty"
		}
		r.Explain()
		status := r.Status + ": " + r.StatusWhy
		if r.Status == "" {
			status = r.StatusWhy
		}
		got := strings.Join(append([]string{r.Summary, status}, r.Advice...), "\n")
		if got != strings.TrimPrefix(test.want, "\n") {
			t.Errorf("%s:\n%s\n\nnot%s", name, got, test.want)
		}
	}
}
