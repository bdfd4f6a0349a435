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
	const skip = `
find the record, with the consumer's log: 'offset-sidecar groups peek shop'
pause its partition, which loses nothing; if its consumer hangs, restart it meanwhile: 'offset-sidecar groups pause --topic orders:0 --execute shop'
if the consumer cannot be fixed soon, preview a skip to the offset after it (replace <OFFSET> with the bad record's offset plus 1): 'offset-sidecar groups seek --topic orders:0 --to '<OFFSET>' --live shop'
if the preview skips no good record, apply it, which also prints how to process the skipped records later (replace <OFFSET> with the bad record's offset plus 1, and <FILE> with a file for the skipped offsets, such as /tmp/bad.json): 'offset-sidecar groups seek --topic orders:0 --to '<OFFSET>' --live --save '<FILE>' --reason bad-record --execute shop'
once the record is skipped or the consumer is fixed, resume the partition: 'offset-sidecar groups resume --topic orders:0 --execute shop'`
	seconds := 720.0
	behind := at(0, "behind", 5000, 16000, 30)
	behind.Behind = &seconds
	for name, test := range map[string]struct {
		members int // of orders-0, orders-1 and so on; -2: one that has been silent for 42 s
		offsets []group.OffsetDescription
		want    string
	}{
		"one partition is stalled": {2, []group.OffsetDescription{at(0, "stalled", 1200, 16000, 21), at(1, "moving", 3000, 5, 1), at(2, "uncommitted", -1, 0, 21)}, `
The group is stalled on 1 of 3 partitions. Records have been waiting for 21 minutes, so a consumer is slow or stuck at or after offset 1200 of orders-0 (with automatic commits, perhaps just before). orders-0 is assigned to consumer-0 at 10.0.0.7. The group has 2 members and has been stable for 5 minutes.
stalled: orders-0 has been stuck at offset 1,200 for 21 minutes with 16,000 unread records; it is assigned to consumer-0 at 10.0.0.7` + skip},
		"its member is silent": {-2, []group.OffsetDescription{at(0, "stalled", 1200, 16000, 3)}, `
Member consumer-0 at 10.0.0.7 has sent no heartbeat for 42 seconds and will be removed in 3 seconds unless it sends one. The group is stalled on 1 of 1 partition. Records have been waiting for 3 minutes, so a consumer is slow or stuck at or after offset 1200 of orders-0 (with automatic commits, perhaps just before). orders-0 is assigned to consumer-0 at 10.0.0.7. The group has 1 member and has been stable for 5 minutes.
stalled: orders-0 has been stuck at offset 1,200 for 3 minutes with 16,000 unread records; it is assigned to consumer-0 at 10.0.0.7` + skip},
		"never commits": {2, []group.OffsetDescription{at(0, "uncommitted", -1, 0, 8), at(1, "uncommitted", -1, 0, 8)}, `
The group is unhealthy: it has never committed an offset for 2 of 2 partitions. The group has 2 members and has been stable for 5 minutes.
uncommitted: orders-0 has records and has been assigned to consumer-0 at 10.0.0.7 for 8 minutes, but no offset was ever committed; the same applies to 1 other partition
check whether consumer-0 at 10.0.0.7 fails on one of its first records: 'offset-sidecar groups peek shop'
if not, make consumer-0 at 10.0.0.7 commit its offsets, with enable.auto.commit or in its code: otherwise every restart falls back to auto.offset.reset
if it does fail on a record, pause its partition, which loses nothing; if its consumer hangs, restart it meanwhile (replace <PARTITION> with the bad record's partition): 'offset-sidecar groups pause --topic 'orders:<PARTITION>' --release-timeout 15s --execute shop'
if the consumer cannot be fixed soon, preview a skip to the offset after it (replace <PARTITION> with the bad record's partition, and <OFFSET> with the bad record's offset plus 1): 'offset-sidecar groups seek --topic 'orders:<PARTITION>' --to '<OFFSET>' --live shop'
if the preview skips no good record, apply it, which also prints how to process the skipped records later (replace <PARTITION> with the bad record's partition, and <OFFSET> with the bad record's offset plus 1, and <FILE> with a file for the skipped offsets, such as /tmp/bad.json): 'offset-sidecar groups seek --topic 'orders:<PARTITION>' --to '<OFFSET>' --live --save '<FILE>' --reason bad-record --execute shop'
once the record is skipped or the consumer is fixed, resume the partition (replace <PARTITION> with the bad record's partition): 'offset-sidecar groups resume --topic 'orders:<PARTITION>' --execute shop'`},
		"never committed, and has gone": {0, []group.OffsetDescription{at(0, "unread", -1, 0, 8), at(1, "unread", -1, 0, 8)}, `
The group is unhealthy: it is not consuming 2 of 2 partitions. The group has had no members for 5 minutes. It has no committed offsets, so new members will start according to auto.offset.reset.
unread: orders-0 has records but no consumer, and its previous consumers never committed an offset; the same applies to 1 other partition
make the consumers commit their offsets, with enable.auto.commit or in their code: otherwise every restart falls back to auto.offset.reset
start the group's consumers, or delete the group if it is no longer needed: 'offset-sidecar groups delete shop'`},
		"no members": {0, []group.OffsetDescription{at(0, "unread", 50, 1, 150), at(1, "unread", 70, 1999, 180), at(2, "idle", 3, 0, 0)}, `
The group is unhealthy: it is not consuming 2 of 3 partitions. The group has had no members for 5 minutes. It still has committed offsets for 3 partitions.
unread: the group has 2,000 unread records in 2 partitions, but it has no members and has not committed for 2 hours
start the group's consumers, or delete the group if it is no longer needed: 'offset-sidecar groups delete shop'`},
		"a partition is unassigned": {1, []group.OffsetDescription{at(0, "moving", 50, 1, 1), at(1, "unread", 70, 1999, 180)}, `
The group is unhealthy: it is not consuming 1 of 2 partitions. The group has 1 member and has been stable for 5 minutes.
unread: orders-1 has unread records, but is not assigned to any member and receives no commits
the members do not subscribe to orders, or have not discovered its new partitions yet (metadata.max.age.ms): if the group no longer needs the topic, delete its offsets with kafka-consumer-groups.sh --delete-offsets`},
		"a member has just joined": {1, []group.OffsetDescription{at(0, "unread", 50, 1999, 180)}, `
The group is unhealthy: it is not consuming 1 of 1 partition. The group has 1 member and has been stable for 5 minutes.
unread: orders-0 has been stuck at offset 50 for 3 hours with 1,999 unread records`},
		"a partition is new": {1, []group.OffsetDescription{at(0, "idle", 50, 0, 180), at(1, "unread", -1, 0, 8)}, `
The group is unhealthy: it is not consuming 1 of 2 partitions. The group has 1 member and has been stable for 5 minutes.
unread: orders-1 has unread records, but is not assigned to any member and receives no commits
orders-1 is probably a new partition: consumers discover it within metadata.max.age.ms (librdkafka: topic.metadata.refresh.interval.ms), or when they restart`},
		"falls behind": {1, []group.OffsetDescription{behind, at(1, "moving", 70, 3, 1)}, `
The group is too slow: it is falling behind on 1 of 2 partitions. Its rates are not known yet. It is 12 minutes behind. More consumers could help, up to one for each partition. The group has 1 member and has been stable for 5 minutes.
behind: records arrive in orders-0 faster than the group consumes them: it has 16,000 unread records, the oldest written 12 minutes ago
add consumers (the group has 1 for 2 partitions), or process each record faster
if the records' order does not matter, the group can read new ones first while extra workers backfill the rest; if each key must stay in order, stop the group and use 'backfill --by-key', which also spreads a hot partition: see 'offset-sidecar backfill --help' or docs/guides/backfill.md`},
		"healthy": {1, []group.OffsetDescription{at(0, "moving", 50, 7, 1), at(1, "idle", 70, 0, 0)}, `
The group is healthy. It has 1 member and has been stable for 5 minutes.
moving: the group has 7 unread records`},
		"has caught up since the last scan": {1, []group.OffsetDescription{at(0, "stalled", 50, 0, 1)}, `
The group is healthy. It has 1 member and has been stable for 5 minutes.
idle: there is nothing left to read`},
		"has more to read than at the last scan": {1, []group.OffsetDescription{at(0, "idle", 50, 1, 1)}, `
The group is healthy. It has 1 member and has been stable for 5 minutes.
moving: the group has 1 unread record`},
		"only the caught-up partition has a status": {1, []group.OffsetDescription{
			at(0, "idle", 50, 0, 1), at(1, "", 70, 1999, 1)}, `
Whether the group keeps up is not known yet. It has 1 member and has been stable for 5 minutes.
`},
		"not scanned yet": {1, []group.OffsetDescription{at(0, "", 50, 1, 1)}, `
Whether the group keeps up is not known yet. It has 1 member and has been stable for 5 minutes.
`},
	} {
		r := &Report{Now: now, Known: true, Home: "here"}
		r.Group, r.State, r.ProtocolType, r.Protocol, r.Since, r.Offsets = "shop", "Stable", "consumer", "range", ago(5), test.offsets
		for i := range int32(max(test.members, min(1, -test.members))) {
			m := group.MemberDescription{
				Activity:       group.Consuming,
				LastSeen:       now,
				SessionTimeout: 45_000,
				Partitions:     []group.TopicPartitions{{Topic: "orders", Partitions: []int32{i}}},
			}
			m.Client, m.Host = "consumer-"+string('0'+i), "10.0.0.7"
			switch test.members {
			case -2:
				m.LastSeen = now.Add(-42 * time.Second)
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

func TestSlowGroupWithIdleMembersNeedsNoMore(t *testing.T) {
	got := reported(func(r *Report, _ time.Time) {
		for i := range r.Members {
			r.Members[i].Partitions = nil
		}
		for _, topic := range []string{"t", "u", "v"} {
			r.Members[0].Partitions = append(r.Members[0].Partitions, group.TopicPartitions{Topic: topic, Partitions: []int32{0}})
			r.Offsets = append(r.Offsets, group.OffsetDescription{Topic: topic, Offset: 7, Lag: new(int64(400)), Status: "behind"})
		}
	})

	for _, want := range []string{
		"falling behind on 3 of 3 partitions. It has 2 members without partitions, while another has several.",
		"\n\ngive partitions to the 2 members without any: the range assignor divides each topic separately",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}
	if strings.Contains(got, "add consumers") || strings.Contains(got, "could help") {
		t.Errorf("more consumers are advised:\n%s", got)
	}
}
