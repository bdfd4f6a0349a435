package group

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A sortedList stays sorted after any insertion or removal, and its slice stays short.
func TestSortedListStaysSorted(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for _, next := range []func(i int) int32{
		func(i int) int32 { return int32(i) },
		func(i int) int32 { return int32(-i) },
		func(i int) int32 { return int32(i*7919) % 5003 },
		func(int) int32 { return int32(r.IntN(4000)) },
		func(int) int32 { return int32(r.IntN(maxShortList)) },
	} {
		var list topicOffsets
		model := map[int32]byte{}
		for i := range 12_000 {
			n := next(i % 5000)
			p := list.list.get(n)
			found := p != nil
			if _, exists := model[n]; exists != found {
				t.Fatalf("%d: found %v", n, found)
			}
			switch {
			case found && (i >= 5000 || i%3 == 0):
				list.list.remove(n)
				delete(model, n)
			case found:
				p.value = []byte{byte(i)}
				model[n] = byte(i)
			default:
				list.list.insert(partitionOffset{partition: n, value: []byte{byte(i)}})
				model[n] = byte(i)
			}
			if i%500 == 0 || len(model) < 3 {
				checkSorted(t, &list.list, model)
			}
		}
	}
}

func checkSorted(t *testing.T, l *sortedList[int32, partitionOffset], model map[int32]byte) {
	t.Helper()
	n, last := 0, int64(math.MinInt64)
	for e := range l.from(math.MinInt32) {
		if v, exists := model[e.partition]; !exists || v != e.value[0] || int64(e.partition) <= last {
			t.Fatalf("%d: %d after %d", e.partition, e.value, last)
		}
		n, last = n+1, int64(e.partition)
	}
	if n != len(model) || l.empty() != (n == 0) {
		t.Fatalf("%d elements, want %d", n, len(model))
	}
	if len(l.short) > maxShortList {
		t.Fatalf("a slice of %d", len(l.short))
	}
}

// If a request has more topics than maxTopicLookups, the rest use cached metadata.
func TestTopicLookupsPerRequestAreBounded(t *testing.T) {
	byName, byID := commitOf("g", "orders", 0), commitOf("g", "orders", 0)
	byID.Version = 10
	for i := range 3 * maxTopicLookups {
		topic := kmsg.OffsetCommitRequestTopic{Topic: fmt.Sprint("t", i/2), TopicID: [16]byte{1, byte(i), byte(i >> 8)}}
		byName.Topics, byID.Topics = append(byName.Topics, topic), append(byID.Topics, topic)
	}
	w := newWorld(t, scriptConfig())
	if names, _, _ := w.state.UnknownTopics(byName, Client{}, w.topics); len(names) != maxTopicLookups || names[1] != "t1" {
		t.Errorf("%d names", len(names))
	}
	if _, ids, _ := w.state.UnknownTopics(byID, Client{}, w.topics); len(ids) != maxTopicLookups {
		t.Errorf("%d ids", len(ids))
	}
}

// When there are too many pending member ids, the oldest are evicted. A retried join gets the same id again.
func TestPendingMemberIDsAreBounded(t *testing.T) {
	s, now := NewState(scriptConfig()), time.Now()
	s.Activate(now, 1)
	join := kmsg.NewPtrJoinGroupRequest()
	join.Version, join.Group, join.ProtocolType, join.SessionTimeoutMillis = 4, "g", "consumer", 10_000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	give := func(ordinal int, id string) string {
		c := Client{ID: "c", Session: Session{1}, Ordinal: uint64(ordinal)}
		e := s.Step(now, Input{Call: 1, Request: join, Client: c, NewID: id})
		return e.Replies[0].Response.(*kmsg.JoinGroupResponse).MemberID
	}
	for i := range 3 * maxPending {
		if got, want := give(i+1, fmt.Sprint(i)), fmt.Sprint("c-", i); got != want {
			t.Fatalf("%s, want %s", got, want)
		}
	}
	c := classicIn(s.groups["g"])
	if n := len(c.pending); n > maxPending || n < maxPending/2 || len(c.idByJoinRequest) != n || s.timers.queue.Len() != n+1 {
		t.Errorf("%d ids are pending, of %d requests, with %d timers", n, len(c.idByJoinRequest), s.timers.queue.Len())
	}
	if c.pending["c-0"] != nil || c.pending[fmt.Sprint("c-", 3*maxPending-1)] == nil {
		t.Error("the pending ids that were kept are not the newest")
	}
	if got := give(3*maxPending, "other"); got != fmt.Sprint("c-", 3*maxPending-1) {
		t.Errorf("the retry got %s", got)
	}
}

// A client id is rejected if the member id derived from it would be too long.
func TestOverlongClientIDIsRejected(t *testing.T) {
	for length, want := range map[int]string{32_000: "MEMBER_ID_REQUIRED", 32_731: "INVALID_REQUEST", math.MaxInt16: "INVALID_REQUEST"} {
		w := newWorld(t, scriptConfig())
		e := w.step(strings.Repeat("x", length), "join", parseRequest(t, w.topics, "join v4"), 0)
		resp := e.Replies[0].Response.(*kmsg.JoinGroupResponse)
		if got := errName(resp.ErrorCode); got != want || len(resp.MemberID) > maxStringBytes {
			t.Errorf("%d bytes: %s, an id of %d", length, got, len(resp.MemberID))
		}
	}
}

// Little is written when 1,000 members leave one by one.
func TestDepartureRecordsAreSmall(t *testing.T) {
	w, members := joinedGroup(t, 1000)
	written := 0
	for _, id := range members[:999] {
		l := kmsg.NewPtrLeaveGroupRequest()
		l.Version, l.Group, l.Members = 3, "g", []kmsg.LeaveGroupRequestMember{{MemberID: id}}
		e := w.state.Step(w.now, Input{Call: 1, Request: l})
		for _, r := range e.Records {
			written += len(r.Value)
		}
	}
	if written > 256<<10 {
		t.Errorf("%d bytes of records", written)
	}
	w.state.Deactivate()
	w.state.Activate(w.now, 9)
	if c := classicIn(w.state.groups["g"]); len(c.members) != 1 || c.members[0].id != members[999] || c.state != preparingRebalance {
		t.Errorf("after a failover %d members, %s", len(c.members), c.state)
	}
}

// joinedGroup returns a group whose n members have completed their first join.
func joinedGroup(t *testing.T, n int) (w *world, ids []string) {
	w = newWorld(t, scriptConfig())
	for i := range n {
		join := parseRequest(t, w.topics, "join v3 session=30s protocols=range:rep(A,100)")
		w.state.Step(w.now, Input{Call: uint64(i + 1), Request: join, Client: Client{ID: "c", Host: "/h"}, NewID: fmt.Sprint(i)})
		ids = append(ids, fmt.Sprint("c-", i))
	}
	w.state.Tick(w.now)
	return w, ids
}

// A request that repeats one partition many times shares one copy of its metadata, and gets an error if the response
// would be huge.
func TestOffsetFetchResponseIsBounded(t *testing.T) {
	w := newWorld(t, scriptConfig())
	w.step("c1", "commit", parseRequest(t, w.topics, "commit v9 offsets=orders/0:5:rep(m,4096)"), 0)
	w.step("c1", "commit", parseRequest(t, w.topics, "commit v9 group=h offsets=orders/0:7"), 0)
	fetch := func(version int16, n int, groups ...string) *kmsg.OffsetFetchResponse {
		r := kmsg.NewPtrOffsetFetchRequest()
		r.Version, r.Group = version, groups[0]
		r.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: make([]int32, n)}}
		for _, g := range groups {
			rg := kmsg.OffsetFetchRequestGroup{Group: g}
			if n > 0 {
				rg.Topics = []kmsg.OffsetFetchRequestGroupTopic{{Topic: "orders", Partitions: make([]int32, n)}}
			}
			r.Groups = append(r.Groups, rg)
		}
		return w.step("c1", "fetch", r, 0).Replies[0].Response.(*kmsg.OffsetFetchResponse)
	}
	all := fetch(8, 1000, "g").Groups[0].Topics[0].Partitions
	if len(all) != 1000 || len(*all[0].Metadata) != 4096 || all[0].Metadata != all[999].Metadata {
		t.Error("the partitions do not share one copy of the metadata")
	}
	if resp := fetch(7, 20_000, "g"); errName(resp.ErrorCode) != "UNKNOWN_SERVER_ERROR" || len(resp.Topics) > 0 {
		t.Errorf("v7: %s", errName(resp.ErrorCode))
	}
	resp := fetch(8, 10_000, "g", "g", "h") // each is below the limit, but the first two together exceed it
	var codes []string
	for _, g := range resp.Groups {
		codes = append(codes, errName(g.ErrorCode))
	}
	if want := []string{"NONE", "UNKNOWN_SERVER_ERROR", "NONE"}; !slices.Equal(codes, want) {
		t.Errorf("v8: %s", codes)
	}
	whole := fetch(8, 0, slices.Repeat([]string{"g"}, 20_000)...).Groups
	if &whole[0].Topics[0] != &whole[9000].Topics[0] || whole[9000].ErrorCode != 0 {
		t.Error("the response for a repeated group was built again")
	}
	if last := whole[19_999]; errName(last.ErrorCode) != "UNKNOWN_SERVER_ERROR" || len(last.Topics) > 0 {
		t.Errorf("oversized fetch of all offsets: %s", errName(last.ErrorCode))
	}
}

func TestDescribeGroupsResponseIsBounded(t *testing.T) {
	w, _ := joinedGroup(t, 100)
	r := kmsg.NewPtrDescribeGroupsRequest()
	r.Version, r.Groups = 5, slices.Repeat([]string{"g"}, 20_000)
	groups := w.state.Step(w.now, Input{Call: 9999, Request: r}).Replies[0].Response.(*kmsg.DescribeGroupsResponse).Groups
	if &groups[0].Members[0] != &groups[1].Members[0] {
		t.Error("the response for a repeated group was built again")
	}
	if last := groups[19_999]; last.Group != "g" || errName(last.ErrorCode) != "UNKNOWN_SERVER_ERROR" || len(last.Members) > 0 {
		t.Errorf("oversized describe: %s with %d members", errName(last.ErrorCode), len(last.Members))
	}
}

// Protocols that are not selected count towards the limit too.
func TestUnselectedProtocolsCountTowardsLimit(t *testing.T) {
	w := newWorld(t, scriptConfig())
	var codes []string
	for i := range 6 {
		join := kmsg.NewPtrJoinGroupRequest()
		join.Version, join.Group, join.ProtocolType, join.SessionTimeoutMillis = 3, "g", "consumer", 10_000
		for j := range 100 {
			metadata := make([]byte, maxMetadataBytes/400)
			metadata[0], metadata[1] = byte(i), byte(j)
			join.Protocols = append(join.Protocols, kmsg.JoinGroupRequestProtocol{Name: fmt.Sprint("p", j), Metadata: metadata})
		}
		for _, r := range w.step(fmt.Sprint("c", i), "join", join, 0).Replies {
			codes = append(codes, errName(r.Response.(*kmsg.JoinGroupResponse).ErrorCode))
		}
	}
	if want := []string{"GROUP_MAX_SIZE_REACHED", "GROUP_MAX_SIZE_REACHED"}; !slices.Equal(codes, want) || len(classicIn(w.state.groups["g"]).members) != 4 {
		t.Errorf("%s, %d members", codes, len(classicIn(w.state.groups["g"]).members))
	}
}

// A sweep also yields in the middle of a group, and resumes there despite other requests in between.
func TestSweepYieldsWithinAGroup(t *testing.T) {
	cfg := scriptConfig()
	cfg.OffsetsRetention = time.Hour
	w := newWorld(t, cfg)
	w.topics.add("orders", math.MaxInt32, 1)
	r := commitOf("g", "orders", 0)
	for i := range 3*maxSweepRecords - 1 {
		p := r.Topics[0].Partitions[0]
		p.Partition = int32(2 * (i + 1))
		r.Topics[0].Partitions = append(r.Topics[0].Partitions, p)
	}
	w.state.Step(w.now, Input{Call: 1, Request: r, Topics: w.topics})
	w.now = w.now.Add(2 * time.Hour)
	var sizes []int
	for w.state.Deadline().Compare(w.now) <= 0 {
		sizes = append(sizes, len(w.state.Tick(w.now).Records))
		other := commitOf("a", "orders", int32(len(sizes)))
		w.state.Step(w.now, Input{Call: 1, Request: other, Topics: w.topics})
	}
	if want := []int{maxSweepRecords, maxSweepRecords, maxSweepRecords + 1}; !slices.Equal(sizes, want) { // the extra one is the group's tombstone
		t.Errorf("tombstone batch sizes are %v, want %v", sizes, want)
	}
	if g := w.state.groups["g"]; g != nil {
		t.Error("the group was not removed")
	}
	// A group without expired offsets is also checked in batches.
	w.state.Step(w.now, Input{Call: 1, Request: r, Topics: w.topics})
	if checked, all := w.state.expireGroup(w.state.groups["g"], maxSweepRecords); checked != maxSweepRecords || all {
		t.Errorf("first sweep checked %d offsets, finished: %v", checked, all)
	}
	if checked, all := w.state.expireGroup(w.state.groups["g"], 9*maxSweepRecords); checked != 2*maxSweepRecords || !all {
		t.Errorf("second sweep checked %d offsets, finished: %v", checked, all)
	}
}

// No timer fires twice in one Tick, however short its timeout.
func TestTickTerminates(t *testing.T) {
	cfg := scriptConfig()
	cfg.OffsetsRetentionCheck = -time.Second
	w := newWorld(t, cfg)
	w.state.Tick(w.now)
	if w.state.Deadline().Before(w.now) {
		t.Errorf("due %v", w.state.Deadline())
	}
}
