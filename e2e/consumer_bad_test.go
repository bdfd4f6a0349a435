//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type beat = kmsg.ConsumerGroupHeartbeatRequest

// heartbeats gives a heartbeat's error, or the member's epoch.
func heartbeats(t *testing.T, addr string, req *beat) (epoch int32, refusal error) {
	t.Helper()
	r := dialRaw(t, addr)
	defer r.Close()
	resp, err := r.ask(req, patience)
	check(t, err)
	answer := resp.(*kmsg.ConsumerGroupHeartbeatResponse)
	return answer.MemberEpoch, kerr.ErrorForCode(answer.ErrorCode)
}

func joinsBy(group, member string, topics ...string) *beat {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.RebalanceTimeoutMillis = 1, group, member, int32(endless.Milliseconds())
	req.SubscribedTopicNames, req.Topics = topics, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	return req
}

// TestMistakesOfConsumersGetKafkasErrors: the same wrong heartbeats go to Kafka itself and to the sidecar. There they are aimed at a
// group that a real consumer reads in, which notices nothing. Java tells its user of a wrong pattern.
func TestMistakesOfConsumersGetKafkasErrors(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, "--upstream-offsets", "off") // Kafka is asked for the same groups
	g := newCrew(t, k, speakers()["franz-go"], s.Addr(), "mistaken")
	g.a = g.join(t)

	const own, connect = "mistaken-own", "mistaken-connect"
	epochs := map[string]int32{} // of the member "one" in the group own
	for _, addr := range []string{k.Addrs(), s.Addr()} {
		check(t, lab.Eventually(patience, func() (err error) { // Kafka makes its own offsets topic first
			_, _ = admin(t, addr).FetchOffsets(within(t, patience), own)
			if epochs[addr], err = heartbeats(t, addr, joinsBy(own, "one", g.topic)); err == nil && epochs[addr] < 2 {
				err = errors.New("it has no assignment yet")
			}
			return err
		}))
		join := kmsg.NewPtrJoinGroupRequest()
		join.Version, join.Group, join.ProtocolType = 3, connect, "connect"
		join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = int32(endless.Milliseconds()), int32(endless.Milliseconds())
		join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "sessioned", Metadata: []byte("worker")}}
		_, err := dialRaw(t, addr).ask(join, patience)
		check(t, err)
		_, err = heartbeats(t, addr, joinsBy(g.group, "passer-by", "no-such-topic")) // Kafka must have the group, too
		check(t, err)
		_, err = heartbeats(t, addr, &beat{Version: 1, Group: g.group, MemberID: "passer-by", MemberEpoch: -1, RebalanceTimeoutMillis: -1})
		check(t, err)
	}
	before := g.rests(t, "consumer", g.a)

	var million []string
	for i := range 4300 {
		million = append(million, fmt.Sprintf("%0249d", i))
	}
	goesOn := func(r *beat, epoch int32) { r.Group, r.MemberID, r.MemberEpoch = own, "one", epoch }
	for name, c := range map[string]struct {
		spoil func(r *beat, epoch int32)
		want  error
	}{
		"an epoch that was never given out": {func(r *beat, epoch int32) { goesOn(r, epoch+7) }, kerr.FencedMemberEpoch},
		"an epoch that cannot be":           {func(r *beat, _ int32) { r.MemberEpoch = -3 }, kerr.InvalidRequest},
		"a stranger with an epoch":          {func(r *beat, _ int32) { r.MemberEpoch = 2 }, kerr.UnknownMemberID},
		"a stranger leaves":                 {func(r *beat, _ int32) { r.MemberEpoch = -1 }, kerr.UnknownMemberID},
		"partitions of no topic": {func(r *beat, epoch int32) {
			goesOn(r, epoch)
			r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{{TopicID: [16]byte{7}, Partitions: []int32{0, -1, 1 << 30}}}
		}, nil},
		"it joins with partitions": {func(r *beat, _ int32) {
			r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{{TopicID: [16]byte{7}, Partitions: []int32{0}}}
		}, kerr.InvalidRequest},
		"an unknown assignor":           {func(r *beat, _ int32) { r.ServerAssignor = new("sticky") }, kerr.UnsupportedAssignor},
		"a pattern that does not parse": {func(r *beat, _ int32) { r.SubscribedTopicRegex = new("orders-(") }, kerr.InvalidRegularExpression},
		"a pattern that is not of RE2":  {func(r *beat, _ int32) { r.SubscribedTopicRegex = new("(?!orders).*") }, kerr.InvalidRegularExpression},
		"a million bytes of topics":     {func(r *beat, _ int32) { r.SubscribedTopicNames = million }, kerr.UnknownServerError},
		"a group of another kind":       {func(r *beat, _ int32) { r.Group = connect }, kerr.GroupIDNotFound},
	} {
		t.Run(name, func(t *testing.T) {
			for who, addr := range map[string]string{"Kafka": k.Addrs(), "the sidecar": s.Addr()} {
				req := joinsBy(g.group, "stranger", g.topic)
				c.spoil(req, epochs[addr])
				if _, got := heartbeats(t, addr, req); got != c.want {
					t.Errorf("%s says %v, not %v", who, got, c.want)
				}
			}
		})
	}
	java := background(t, "java", javaDriver(t, "consume", s.Addr(), "^orders-(", g.group, kip848)) // the other clients parse it themselves
	_, err := java.Line(0, patience, func(line string) bool { return strings.Contains(line, "no regular expression of RE2") })
	check(t, err)
	g.stays(t, before, "consumer", g.a)
}

// TestAPatternMatchesTenThousandTopics: its consumer gets them all, and another group commits meanwhile. The Kafka is the embedded one;
// in the long form a real one, which takes a minute to create them.
func TestAPatternMatchesTenThousandTopics(t *testing.T) {
	var s *lab.Sidecar
	if long {
		s = sidecar(t, ownKafka(t, lab.KafkaConfig{Heap: "2g", Props: map[string]string{"log.index.size.max.bytes": "4096"}}))
	} else {
		s = newSidecar(t, "")
		s.Verb, s.Args = "dev", nil
		check(t, s.Up())
	}
	names := []string{"aside"}
	for i := range 10_000 {
		names = append(names, fmt.Sprint("wide-", i))
	}
	adm := admin(t, s.Addr())
	for some := range slices.Chunk(names, 500) {
		made, err := adm.CreateTopics(within(t, 2*time.Minute), 1, 1, nil, some...)
		check(t, errors.Join(err, made.Error()))
	}
	aside := pulses(t, names[0], s)
	m := speakers()["franz-go"].consume(t, s.Addr(), "^wide-.*", "wide")
	defer m.Kill()
	check(t, lab.Eventually(3*patience, func() error {
		if !m.Alive() {
			t.Fatalf("the consumer has ended:\n%s", m.Tail(5))
		}
		if n := len(m.holds()); n != len(names)-1 {
			return fmt.Errorf("it holds %d partitions", n)
		}
		return nil
	}))
	t.Logf("the other group's slowest commit: %s", undisturbed(t, patience, aside...))
}
