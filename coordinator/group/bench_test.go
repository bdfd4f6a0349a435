package group

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// benchTopics is a topic cache with a single topic.
type benchTopics struct{}

func (benchTopics) Topic(string) ([16]byte, int32, bool) { return [16]byte{1}, 1 << 20, true }
func (benchTopics) TopicName(id [16]byte) (string, bool) { return "orders", true }
func (benchTopics) Fresh(string, time.Duration) bool     { return true }
func (benchTopics) IsHidden(string, [16]byte) bool       { return false }
func benchCommit(group string, partition int32) kmsg.Request {
	return commitOf(group, "orders", partition)
}

func commitOf(group, topic string, partition int32) *kmsg.OffsetCommitRequest {
	r := kmsg.NewPtrOffsetCommitRequest()
	r.Version, r.Group, r.Generation = 9, group, -1
	r.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{
		{Partition: partition, Offset: 123456, LeaderEpoch: 7},
	}}}
	return r
}

// BenchmarkOffsetCommit commits one partition per request, from 64 sessions in 100 groups.
func BenchmarkOffsetCommit(b *testing.B) {
	s, now := NewState(DefaultConfig()), time.Now()
	s.Activate(now, 1)
	var requests []kmsg.Request
	for i := range 100 {
		requests = append(requests, benchCommit(fmt.Sprint("group-", i), int32(i%12)))
	}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		c := Client{ID: "bench", Host: "/127.0.0.1", Session: Session{byte(i % 64)}, Ordinal: uint64(i/64 + 1)}
		e := s.Step(now, Input{Call: uint64(i + 1), Request: requests[i%100], Client: c, Topics: benchTopics{}})
		if len(e.Records) != 2 || len(e.Replies) != 1 {
			b.Fatal("not committed")
		}
	}
}

// BenchmarkMemberCommit commits one partition per request, from 1,000 members of one group.
func BenchmarkMemberCommit(b *testing.B) {
	s, now := NewState(scriptConfig()), time.Now()
	s.Activate(now, 1)
	var commits []kmsg.Request
	for i := range 1000 {
		join := benchJoin("g")
		s.Step(now, Input{Call: uint64(i + 1), Request: join, Client: Client{ID: "c"}, NewID: fmt.Sprint(i)})
		commit := commitOf("g", "orders", int32(i))
		commit.MemberID, commit.Generation = fmt.Sprint("c-", i), 1
		commits = append(commits, commit)
	}
	s.Tick(now)
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.MemberID, sync.Generation = "g", "c-0", 1
	s.Step(now, Input{Call: 1, Request: sync})
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		c := Client{ID: "c", Host: "/127.0.0.1", Session: Session{byte(i % 1000), byte(i % 1000 >> 8)}, Ordinal: uint64(i/1000 + 1)}
		e := s.Step(now, Input{Call: uint64(i + 1e6), Request: commits[i%1000], Client: c, Topics: benchTopics{}})
		if len(e.Records) != 2 || len(e.Replies) != 1 {
			b.Fatal("not committed")
		}
	}
}

func benchJoin(group string) *kmsg.JoinGroupRequest {
	j := kmsg.NewPtrJoinGroupRequest()
	j.Version, j.Group, j.ProtocolType, j.SessionTimeoutMillis, j.RebalanceTimeoutMillis = 3, group, "consumer", 45_000, 60_000
	j.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: []byte("A")}}
	return j
}

// BenchmarkOffsetFetch fetches one partition.
func BenchmarkOffsetFetch(b *testing.B) {
	s, now := NewState(DefaultConfig()), time.Now()
	s.Activate(now, 1)
	s.Step(now, Input{Call: 1, Request: benchCommit("g", 3), Topics: benchTopics{}})
	r := kmsg.NewPtrOffsetFetchRequest()
	r.Version = 8
	r.Groups = []kmsg.OffsetFetchRequestGroup{{Group: "g", Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: "orders", Partitions: []int32{3}}}}}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		e := s.Step(now, Input{Call: uint64(i + 2), Request: r, Topics: benchTopics{}})
		if e.Replies[0].Response.(*kmsg.OffsetFetchResponse).Groups[0].Topics[0].Partitions[0].Offset != 123456 {
			b.Fatal("not fetched")
		}
	}
}

// BenchmarkHeartbeat sends heartbeats in a group of 1,000 members.
func BenchmarkHeartbeat(b *testing.B) {
	cfg := scriptConfig()
	s, now := NewState(cfg), time.Now()
	s.Activate(now, 1)
	var beats []kmsg.Request
	for i := range 1000 {
		s.Step(now, Input{Call: uint64(i + 1), Request: benchJoin("g"), Client: Client{ID: "c"}, NewID: fmt.Sprint(i)})
		h := kmsg.NewPtrHeartbeatRequest()
		h.Version, h.Group, h.MemberID, h.Generation = 4, "g", fmt.Sprint("c-", i), 1
		beats = append(beats, h)
	}
	s.Tick(now)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		now = now.Add(time.Millisecond)
		e := s.Step(now, Input{Call: uint64(i + 1e6), Request: beats[i%1000]})
		if e.Replies[0].Response.(*kmsg.HeartbeatResponse).ErrorCode != 0 {
			b.Fatal("not a member")
		}
		s.Deadline()
	}
}

// BenchmarkMemory reports the bytes per key, for groups with 100 keys and with one.
func BenchmarkMemory(b *testing.B) {
	for _, shape := range [][3]int{{1000, 10, 10}, {100_000, 1, 1}} {
		b.Run(fmt.Sprintf("%d×%d×%d", shape[0], shape[1], shape[2]), func(b *testing.B) {
			for b.Loop() {
				before := heapInUse()
				s, now := NewState(DefaultConfig()), time.Now()
				s.Activate(now, 1)
				for i := range shape[0] * shape[1] * shape[2] {
					p, rest := i%shape[2], i/shape[2]
					t, g := rest%shape[1], rest/shape[1]
					s.Step(now, Input{Call: 1, Request: commitOf(fmt.Sprint("group-", g), fmt.Sprint("topic-", t), int32(p)), Topics: benchTopics{}})
				}
				b.ReportMetric(float64(heapInUse()-before)/float64(shape[0]*shape[1]*shape[2]), "B/key")
				runtime.KeepAlive(s)
			}
		})
	}
}

// BenchmarkMemoryPerGroup reports the bytes per group for groups with one offset and various other records, both on a
// standby and on the active sidecar.
func BenchmarkMemoryPerGroup(b *testing.B) {
	const groups = 50_000
	mark := append([]byte{0, 1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1}, "kafka-cluster-id-22-xx"...)
	sighting := []byte{0, 1, 0, 0, 0, 0, 0, 0, 0, 1}
	was := newClassicGroup()
	was.protocolType = sampleGroup(stable).protocolType
	left, members, round := encodeGroup(was, true), encodeGroup(sampleGroup(stable), true), encodeRound(sampleGroup(stable))
	for _, shape := range []struct {
		name    string
		records map[int16][]byte
	}{
		{"offsets alone", nil},
		{"imported", map[int16][]byte{keyImported: mark}},
		{"imported, last use stored", map[int16][]byte{keyImported: mark, keyLastUsed: sighting}},
		{"empty", map[int16][]byte{keyImported: mark, keyGroup: left}},
		{"empty, sighted", map[int16][]byte{keyImported: mark, keyGroup: left, keyLastUsed: sighting}},
		{"a member", map[int16][]byte{keyImported: mark, keyGroup: members, keyRound: round}},
	} {
		b.Run(shape.name, func(b *testing.B) {
			for b.Loop() {
				before := heapInUse()
				s := NewState(DefaultConfig())
				for i := range groups {
					id := fmt.Sprint("a-group-of-usual-length-", i)
					s.Apply(Record{Key: appendOffsetKey(nil, id, "orders", 0), Value: (&committedOffset{offset: 1, committedAt: 1, expiresAt: -1}).encode()})
					for key, value := range shape.records {
						s.Apply(Record{Key: groupKey(key, id), Value: value})
					}
				}
				b.ReportMetric(float64(heapInUse()-before)/groups, "B/group")
				s.Activate(time.UnixMilli(1), 1)
				b.ReportMetric(float64(heapInUse()-before)/groups, "B/active")
				runtime.KeepAlive(s)
			}
		})
	}
}

func heapInUse() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}
