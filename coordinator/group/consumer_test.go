package group

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// worldCatalog serves the world's topics. While the upstream cluster is down it knows none, like a sidecar that has
// just become active.
type worldCatalog struct{ w *world }

func (c worldCatalog) Watch(name string) (id [16]byte, partitions int32, certain bool) {
	if c.w.upstreamDown {
		return id, 0, false
	}
	id, partitions, _ = c.w.topics.Topic(name)
	return id, partitions, true
}

func (c worldCatalog) Matching(pattern string) ([]string, bool) {
	if c.w.upstreamDown {
		return nil, false
	}
	re := regexp.MustCompile("^(?:" + pattern + ")$")
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.w.topics)), func(name string) bool { return !re.MatchString(name) }), true
}

func (worldCatalog) Racks(string) [][]string { return nil }

func (c worldCatalog) TopicName(id [16]byte) (string, bool) {
	if c.w.upstreamDown {
		return "", false
	}
	return c.w.topics.TopicName(id)
}

// checkConsumers checks that no partition has two owners, that the indexes are correct, and that the machine equals one
// rebuilt from its records.
func (w *world) checkConsumers(n *consumerGroup, rebuilt *group) {
	w.t.Helper()
	owners := map[partitionID]*consumerMember{}
	for _, m := range n.byID {
		for _, p := range m.owned() {
			if other := owners[p.partitionID]; other != nil {
				w.t.Fatalf("%s belongs to %s and to %s", showPartitions([]partitionID{p.partitionID}), other.id, m.id)
			}
			owners[p.partitionID] = m
		}
		if !m.sessionTimer.armed {
			w.t.Fatalf("the session of %s never expires", m.id)
		}
	}
	if !maps.Equal(owners, n.owners) {
		w.t.Fatalf("members own %d partitions, but the owner index has %d", len(owners), len(n.owners))
	}
	if n.epoch == n.assignmentEpoch && !n.needsReassignment && len(n.byID) > 0 && !n.targetsAreComplete() {
		w.t.Fatalf("the target assignment does not match the topics:\n%s", dumpConsumerGroup(n))
	}
	again, is := rebuilt.machine().(*consumerGroup)
	if !is {
		w.t.Fatalf("group %s is classic when rebuilt from its records", n.group.id)
	}
	if got, want := dumpConsumerGroup(n), dumpConsumerGroup(again); got != want {
		w.t.Fatalf("group %s live:\n%s\nrebuilt:\n%s", n.group.id, got, want)
	}
}

func dumpConsumerGroup(n *consumerGroup) string {
	text := fmt.Sprintln(n.state(), n.epoch, n.assignmentEpoch, n.reconciledCount, n.bytes, n.classicMembers, n.protocolCounts, len(n.static), len(n.subscriptions),
		n.topics.nameRefs, n.topics.patternRefs)
	for _, m := range n.sortedMembers() {
		text += fmt.Sprintf("%s %s %s %s\n", m.id, showProfile(&m.profile), showOwned(m), showPartitions(m.target))
	}
	for _, name := range slices.Sorted(maps.Keys(n.topics.byName)) {
		text += fmt.Sprintln(*n.topics.byName[name])
	}
	return text
}

func topicOfID(id [16]byte) string {
	name := strings.TrimRight(string(id[:15]), "\x00")
	if id[15] != 1 {
		name += fmt.Sprint("#", id[15])
	}
	return name
}

func showPartitions(list []partitionID) string {
	var topics []string
	for topic, partitions := range byTopic(list, partitionID.id) {
		topics = append(topics, topicOfID(topic)+"/"+strings.ReplaceAll(strings.Trim(fmt.Sprint(partitions), "[]"), " ", "+"))
	}
	return "[" + strings.Join(topics, " ") + "]"
}

func idsOf(list []assignedPartition) (ids []partitionID) {
	for _, p := range list {
		ids = append(ids, p.partitionID)
	}
	return ids
}

func showOwned(m *consumerMember) string {
	text := fmt.Sprintf("epoch=%d previous=%d %s %s", m.epoch, m.previousEpoch, [...]string{"arrived", "unrevoked", "unreleased"}[m.state], showPartitions(idsOf(m.assigned)))
	if len(m.revoking) > 0 {
		text += " revoking=" + showPartitions(idsOf(m.revoking))
	}
	return text
}

func showProfile(p *profile) string {
	shown := fmt.Sprintf("of %s %v", p.clientID, p.subscription.names)
	for _, field := range [][2]string{{"regex", p.subscription.pattern}, {"instance", stringOrEmpty(p.instance)}, {"rack", stringOrEmpty(p.rack)}, {"assignor", p.assignor}} {
		if field[1] != "" {
			shown += " " + field[0] + "=" + field[1]
		}
	}
	if p.isClassic() {
		shown += " classic"
	}
	return shown
}

func showConsumerRecord(k *recordKey, value []byte) string {
	name := strings.TrimSpace(fmt.Sprintf("%s %s %s", [...]string{"epochs", "member", "owned", "target", "topic", "config"}[k.keyType-keyEpochs], k.group, k.member))
	r, m := newConsumerReader(value), &consumerMember{}
	switch {
	case value == nil:
		return name + " tombstone"
	case k.keyType == keyEpochs:
		return fmt.Sprintf("%s %d assigned %d", name, r.Int32(), r.Int32())
	case k.keyType == keyMember:
		m.profile, _ = decodeProfile("", value)
		return name + " " + showProfile(&m.profile)
	case k.keyType == keyOwned:
		m.decodeOwned(value)
		return name + " " + showOwned(m)
	case k.keyType == keyTarget:
		return name + " " + showPartitions(decodeTarget(value))
	case k.keyType == keyTopic:
		t, _ := decodeTopic("", value)
		return fmt.Sprintf("%s id %d, partitions %d, patterns %d", name, t.id[15], t.partitions, len(t.patternHashes))
	}
	return fmt.Sprint(name, " ", decodeConfig(value))
}

func assignedIn(r *kmsg.ConsumerGroupHeartbeatResponse) (all []partitionID) {
	for _, t := range r.Assignment.Topics {
		for _, p := range t.Partitions {
			all = append(all, partitionID{t.TopicID, p})
		}
	}
	return all
}

func showBeat(r *kmsg.ConsumerGroupHeartbeatResponse) string {
	if r.ErrorCode != 0 {
		return errName(r.ErrorCode)
	}
	text := fmt.Sprintf("NONE member=%s epoch=%d", *r.MemberID, r.MemberEpoch)
	if r.HeartbeatIntervalMillis != 2000 && r.MemberEpoch > 0 {
		text += fmt.Sprint(" in ", duration(r.HeartbeatIntervalMillis))
	}
	if r.Assignment != nil {
		text += " " + showPartitions(assignedIn(r))
	}
	return text
}

func showConsumersDescribed(r *kmsg.ConsumerGroupDescribeResponse) string {
	var groups []string
	partitions := func(a kmsg.Assignment) string {
		var all []partitionID
		for _, t := range a.TopicPartitions {
			for _, p := range t.Partitions {
				all = append(all, partitionID{t.TopicID, p})
			}
		}
		return showPartitions(all)
	}
	for _, g := range r.Groups {
		text := g.Group + " " + errName(g.ErrorCode)
		if g.ErrorCode == 0 {
			text += fmt.Sprintf(" %s epoch=%d assigned=%d %s", g.State, g.Epoch, g.AssignmentEpoch, g.AssignorName)
		}
		for _, m := range g.Members {
			text += fmt.Sprintf("\n    %s type=%d epoch=%d has %s target %s", m.MemberID, m.MemberType, m.MemberEpoch, partitions(m.Assignment), partitions(m.TargetAssignment))
		}
		groups = append(groups, text)
	}
	return strings.Join(groups, "; ")
}

// beat builds a ConsumerGroupHeartbeat. With epoch 0, the fields that a join requires get defaults.
func (a arguments) beat() kmsg.Request {
	r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	r.Group, r.MemberID, r.MemberEpoch = a.str("group", "g"), a.str("member", ""), a.number("epoch", 0)
	r.InstanceID, r.RackID, r.ServerAssignor, r.SubscribedTopicRegex = a.pointer("instance"), a.pointer("rack"), a.pointer("assignor"), a.pointer("regex")
	rebalance := -time.Millisecond
	if r.MemberEpoch == 0 {
		if _, says := a.values["owned"]; !says {
			a.values["owned"] = ""
		}
		rebalance = time.Minute
	}
	r.RebalanceTimeoutMillis, r.SubscribedTopicNames = a.millis("rebalance", rebalance), a.list("names")
	if owned := a.list("owned"); owned != nil {
		r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		for _, text := range owned {
			_, id, rest := a.topic(text)
			r.Topics = append(r.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: id, Partitions: partitionsOf(a.t, rest)})
		}
	}
	return r
}

// classicAssignmentOf encodes an assignment such as "orders/0+1", optionally followed by ";DATA" for user data.
func classicAssignmentOf(t testing.TB, text string) []byte {
	text, data, has := strings.Cut(text, ";")
	var a kmsg.ConsumerMemberAssignment
	for assigned := range strings.SplitSeq(text, ",") {
		topic, partitions, _ := strings.Cut(assigned, "/")
		a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: topic, Partitions: partitionsOf(t, partitions)})
	}
	if has {
		a.UserData = []byte(data)
	}
	return a.AppendTo(nil)
}

func (s *scriptRunner) configure(out *strings.Builder, args []datadriven.CmdArg) {
	changes := map[string]*string{}
	for _, a := range args[1:] {
		if changes[a.Key] = nil; len(a.Vals) > 0 {
			changes[a.Key] = &a.Vals[0]
		}
	}
	values, err := s.state.MergeConfig(args[0].Key, changes, false)
	if err != nil {
		fmt.Fprintln(out, err)
		return
	}
	s.write(out, s.record(s.state.Edit(s.now, func(e Editor) { e.Configure(args[0].Key, values) })))
}

// uncheckedState is a State without the world's invariant checks, which are too slow for very large groups.
type uncheckedState struct {
	testing.TB
	*State
	w *world
}

func newUncheckedState(t testing.TB) *uncheckedState {
	w := newWorld(t, scriptConfig())
	return &uncheckedState{t, w.state, w}
}

func (c *uncheckedState) beat(text string, change func(*kmsg.ConsumerGroupHeartbeatRequest)) (*kmsg.ConsumerGroupHeartbeatResponse, Effects) {
	c.Helper()
	req := parseRequest(c.TB, c.w.topics, "beat v1 "+text).(*kmsg.ConsumerGroupHeartbeatRequest)
	if change != nil {
		change(req)
	}
	e := c.Step(c.w.now, Input{Call: 1, Request: req, Client: Client{ID: "c"}, Topics: c.w.topics})
	for _, r := range e.Records {
		if len(r.Key)+len(r.Value) > maxRecordBytes {
			c.Fatalf("a record of %d bytes", len(r.Key)+len(r.Value))
		}
	}
	return e.Replies[0].Response.(*kmsg.ConsumerGroupHeartbeatResponse), e
}

func TestOversizedHeartbeatIsRejectedWithoutRecords(t *testing.T) {
	names := func(n, length int) func(*kmsg.ConsumerGroupHeartbeatRequest) {
		return func(r *kmsg.ConsumerGroupHeartbeatRequest) {
			for i := range n {
				r.SubscribedTopicNames = append(r.SubscribedTopicNames, fmt.Sprintf("%0*d", length, i))
			}
		}
	}
	for what, c := range map[string]struct {
		text   string
		change func(*kmsg.ConsumerGroupHeartbeatRequest)
		want   string
	}{
		"a million bytes of names": {"names=", names(4100, 249), "UNKNOWN_SERVER_ERROR"},
		"40,000 names":             {"names=", names(40_000, 6), "GROUP_MAX_SIZE_REACHED"},
		"a name of 40,000 bytes":   {"names=", names(1, 40_000), "INVALID_REQUEST"},
		"a long pattern":           {"regex=rep(a,1000000)", nil, "INVALID_REGULAR_EXPRESSION"},
		"a pattern that repeats":   {"regex=" + strings.Repeat("a{1000}", 100), nil, "INVALID_REGULAR_EXPRESSION"},
		"a pattern that folds":     {"regex=(?i)" + strings.Repeat("[B-\U0001E942]", 100), nil, "INVALID_REGULAR_EXPRESSION"},
		"a pattern of classes":     {"regex=(?i)[" + strings.Repeat(`\pL`, 100) + "]", nil, "INVALID_REGULAR_EXPRESSION"},
	} {
		t.Run(what, func(t *testing.T) {
			resp, e := newUncheckedState(t).beat("member=m "+c.text, c.change)
			if got := showBeat(resp); got != c.want || len(e.Records) > 0 || len(e.Rejections) != 1 {
				t.Errorf("%s, %d records, rejections %v", got, len(e.Records), e.Rejections)
			}
		})
	}
}

func TestPatternMayMatchTenThousandTopics(t *testing.T) {
	c := newUncheckedState(t)
	for i := range 10_000 {
		c.w.topics.add(fmt.Sprint("t", i), 6, 1)
	}
	c.beat("member=m regex=t.*", nil)
	c.w.now = c.w.now.Add(fastTopicPollInterval)
	c.Tick(c.w.now)
	if resp, _ := c.beat("member=m epoch=1", nil); len(assignedIn(resp)) != 60_000 {
		t.Errorf("%d partitions", len(assignedIn(resp)))
	}
}

func TestExcessTopicsAreReportedOnce(t *testing.T) {
	c := newUncheckedState(t)
	for i := range maxGroupTopics + 1 {
		c.w.topics.add(fmt.Sprint("t", i), 1, 1)
	}
	c.beat("member=m regex=t.*", nil)
	if e := c.Tick(c.w.now.Add(fastTopicPollInterval)); len(e.Rejections) != 1 || !strings.Contains(e.Rejections[0].Why, fmt.Sprint(maxGroupTopics)) {
		t.Errorf("rejections %v", e.Rejections)
	}
	if e := c.Tick(c.w.now.Add(20 * time.Second)); len(e.Rejections)+len(e.Records) > 0 {
		t.Errorf("at the next topic poll: rejections %v, %d records", e.Rejections, len(e.Records))
	}
}

func TestExcessPartitionsAreReported(t *testing.T) {
	c := newUncheckedState(t)
	c.w.topics.add("wide", 200_000, 1)
	resp, e := c.beat("member=m names=wide", nil)
	if got := len(assignedIn(resp)); got < 100_000 || len(e.Rejections) != 1 || !strings.Contains(e.Rejections[0].Why, fmt.Sprint(got)) {
		t.Errorf("%d partitions, rejections %v", got, e.Rejections)
	}
}

// A member that revokes one partition of every topic has each topic twice in its record. beat checks the record size.
func TestRevokingFromManyTopicsFitsInARecord(t *testing.T) {
	c, names := newUncheckedState(t), []string(nil)
	for i := range 26_000 {
		names = append(names, fmt.Sprint("t", i))
		c.w.topics.add(names[i], 2, 1)
	}
	all := func(r *kmsg.ConsumerGroupHeartbeatRequest) { r.SubscribedTopicNames = names }
	had, _ := c.beat("member=one assignor=range", all)
	c.w.now = c.w.now.Add(maxAssignmentWait)
	c.beat("member=two assignor=range", all)
	if resp, _ := c.beat("member=one epoch=2", nil); len(assignedIn(resp)) != (len(assignedIn(had))+1)/2 {
		t.Errorf("the member keeps %d partitions", len(assignedIn(resp)))
	}
}

// The downgrade's append is truncated after each record in turn. The first classic records include a stub for the
// departed member, which must not block later joins.
func TestTruncatedDowngradeDoesNotBlockJoins(t *testing.T) {
	for _, next := range []string{"beat v1 member=three names=orders", "join v9 protocols=range:sub(orders)"} {
		for kept := 1; kept <= 3; kept++ {
			w := newWorld(t, scriptConfig())
			ask := func(conn, text string) Effects { return w.step(conn, conn, parseRequest(t, w.topics, text), 0) }
			ask("c2", "beat v1 member=two names=orders")
			ask("c1", "join v9 member=one protocols=range:sub(orders)")
			e := ask("c2", "beat v1 member=two epoch=-1")
			w.log[len(w.log)-1].Previous = e.Previous[kept:]
			w.failover(1, nil)
			if got := showResponse(ask("c3", next).Replies[0].Response); !strings.HasPrefix(got, "NONE") && !strings.HasPrefix(got, "MEMBER_ID_REQUIRED") {
				t.Errorf("after %d records, %s: %s", kept, next, got)
			}
		}
	}
}

// requireFast fails if f, which should take milliseconds, uses more than 5s of CPU time.
func requireFast(t *testing.T, f func()) {
	t.Helper()
	cpuTime := func() time.Duration {
		var usage syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
			t.Fatal(err)
		}
		return time.Duration(usage.Utime.Nano())
	}
	before := cpuTime()
	f()
	if used := cpuTime() - before; used > 5*time.Second {
		t.Errorf("used %v of CPU time", used)
	}
}

func TestPartitionsMoveQuicklyToAMemberWhoseRackHasNoReplicas(t *testing.T) {
	const partitions = 100_000
	a := &assignment{racks: []string{"a", "z"}, hasRacks: true, topics: []topicAssignment{
		{subscribers: &subscriberSet{[]int32{0, 1}}, owners: make([]int32, partitions), racks: slices.Repeat([][]string{{"a", "b", "c"}}, partitions)},
		{subscribers: &subscriberSet{[]int32{0}}, owners: []int32{0}},
	}}
	requireFast(t, func() { assignUniform(a) })
}

func TestOneTopicPerMemberIsAssignedQuickly(t *testing.T) {
	c, n := newUncheckedState(t), newConsumerGroup(firstEpoch)
	for i := range maxGroupTopics {
		topic := &groupTopic{name: fmt.Sprint("t", i), partitions: 1}
		copy(topic.id[:], topic.name)
		n.topics.set(topic.name, topic)
		n.add(&consumerMember{profile: profile{identity: identity{id: topic.name}, subscription: newSubscription([]string{topic.name}, "")}})
	}
	requireFast(t, func() { n.assignorInput(c.State, n.sortedMembers(), slices.Collect(maps.Values(n.topics.byID))) })
}

func TestMemberIDsCountTowardsGroupSizeLimit(t *testing.T) {
	c := newUncheckedState(t)
	for i := range maxMetadataBytes/32_000 + 1 {
		if resp, _ := c.beat(fmt.Sprintf("names=orders member=%032000d", i), nil); resp.ErrorCode == errMaxSize {
			return
		}
	}
	t.Error("every member joined, want a rejection")
}

func TestConsumerGroupDescribeResponseIsBounded(t *testing.T) {
	c := newUncheckedState(t)
	for i := range 100 {
		c.w.topics.add(fmt.Sprintf("%d-%0240d", i, 0), 1, 1)
	}
	c.beat("member=m regex=.*", nil)
	c.w.now = c.w.now.Add(fastTopicPollInterval)
	c.Tick(c.w.now)
	c.beat("member=m epoch=1", nil)
	const room = 1 << 20
	req := &kmsg.ConsumerGroupDescribeRequest{Groups: slices.Repeat([]string{"g"}, 1000)}
	e := c.Step(c.w.now, Input{Call: 1, Request: req, ResponseBudget: new(room)})
	if size := len(e.Replies[0].Response.AppendTo(nil)); size > room*5/4 {
		t.Errorf("%d bytes", size)
	}
}

// When 1,000 members join at once, the target assignment is computed only a few times, and they get the default
// heartbeat interval. With 10,000 members the interval is longer.
func TestLargeGroupBatchesAssignmentsAndSlowsHeartbeats(t *testing.T) {
	c := newUncheckedState(t)
	c.w.topics.add("wide", 5000, 1)
	assignments, last := 0, int32(0)
	for i := range 10_000 {
		c.w.now = c.w.now.Add(time.Millisecond)
		resp, _ := c.beat(fmt.Sprint("names=wide member=m", i), nil)
		if resp.MemberEpoch != last {
			assignments, last = assignments+1, resp.MemberEpoch
		}
		if interval := duration(resp.HeartbeatIntervalMillis); i == 999 && (interval != 2*time.Second || assignments > 10) || i == 9999 && interval != 5*time.Second {
			t.Errorf("member %d has a heartbeat interval of %v; %d assignments so far", i, interval, assignments)
		}
	}
}

// BenchmarkAssignment measures one more member joining, which recomputes all targets, and leaving again.
func BenchmarkAssignment(b *testing.B) {
	for _, assignor := range Assignors {
		for _, members := range []int{100, 1000} {
			for _, subscriptions := range []int{1, 10} {
				b.Run(fmt.Sprintf("%s/5000 partitions/%d members/%d subscriptions", assignor, members, subscriptions), func(b *testing.B) {
					c := newUncheckedState(b)
					var topics []string
					for i := range 50 {
						topics = append(topics, fmt.Sprint("t", i))
						c.w.topics.add(topics[i], 100, 1)
					}
					join := func(i int) {
						c.beat(fmt.Sprintf("member=m%d assignor=%s names=%s", i, assignor, strings.Join(topics[i%subscriptions:], ",")), nil)
					}
					for i := range members - 1 {
						join(i)
					}
					for b.Loop() {
						c.w.now = c.w.now.Add(maxAssignmentWait)
						join(members)
						c.beat(fmt.Sprint("epoch=-1 member=m", members), nil)
					}
				})
			}
		}
	}
}

// BenchmarkRefreshTopics measures a group's periodic topic poll, with patterns that each match 10,000 topics.
func BenchmarkRefreshTopics(b *testing.B) {
	for _, patterns := range []int{1, maxPatterns} {
		b.Run(fmt.Sprint(patterns, " patterns"), func(b *testing.B) {
			c := newUncheckedState(b)
			for i := range 10_000 {
				c.w.topics.add(fmt.Sprint("t", i), 1, 1)
			}
			c.catalog = matchesAll{worldCatalog{c.w}, slices.Sorted(maps.Keys(c.w.topics))}
			for i := range patterns {
				c.beat(fmt.Sprintf("member=m%d regex=.*|%[1]d", i), nil)
			}
			c.Tick(c.w.now.Add(fastTopicPollInterval))
			n := c.groups["g"].machine().(*consumerGroup)
			for b.Loop() {
				n.pollTopics(c.State)
			}
		})
	}
}

// matchesAll returns a precomputed result, as a sidecar's Catalog does.
type matchesAll struct {
	worldCatalog
	names []string
}

func (c matchesAll) Matching(string) ([]string, bool) { return c.names, true }
