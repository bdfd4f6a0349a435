//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type consumerHeartbeat = kmsg.ConsumerGroupHeartbeatRequest

// sendConsumerHeartbeat sends req on a new connection and returns the member epoch and error in the response.
func sendConsumerHeartbeat(t *testing.T, addr string, req *consumerHeartbeat) (epoch int32, responseErr error) {
	t.Helper()
	r := dialRaw(t, addr)
	defer r.Close()
	resp, err := r.roundTrip(req, wait.Timeout)
	check(t, err)
	response := resp.(*kmsg.ConsumerGroupHeartbeatResponse)
	return response.MemberEpoch, kerr.ErrorForCode(response.ErrorCode)
}

func joiningHeartbeat(group, member string, topics ...string) *consumerHeartbeat {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.RebalanceTimeoutMillis = 1, group, member, int32(longSession.Milliseconds())
	req.SubscribedTopicNames, req.Topics = topics, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	return req
}

// The same invalid KIP-848 heartbeats go to Kafka and to the sidecar. At the sidecar they target a group with a real
// consumer, which must not be disturbed. The Java client reports an invalid pattern to its user.
func TestInvalidConsumerHeartbeatsGetKafkasErrorCodes(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--upstream-offsets", "off") // the test uses the same groups upstream
	g := newTrackedGroup(t, k, kip848Clients()["franz-go"], s.Addr(), "mistaken")
	g.a = g.join(t)

	const own, connect = "mistaken-own", "mistaken-connect"
	epochs := map[string]int32{} // of member "one" in the group own, by address
	for _, addr := range []string{k.Addrs(), s.Addr()} {
		wait.NoError(t, func() (err error) { // Kafka first has to create __consumer_offsets
			_, _ = newAdmin(t, addr).FetchOffsets(waitContext(t), own)
			if epochs[addr], err = sendConsumerHeartbeat(t, addr, joiningHeartbeat(own, "one", g.topic)); err == nil && epochs[addr] < 2 {
				err = errors.New("the member has no assignment yet")
			}
			return err
		})
		join := kmsg.NewPtrJoinGroupRequest()
		join.Version, join.Group, join.ProtocolType = 3, connect, "connect"
		join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = int32(longSession.Milliseconds()), int32(longSession.Milliseconds())
		join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "sessioned", Metadata: []byte("worker")}}
		_, err := dialRaw(t, addr).roundTrip(join, wait.Timeout)
		check(t, err)
		_, err = sendConsumerHeartbeat(t, addr, joiningHeartbeat(g.group, "passer-by", "no-such-topic")) // creates the group in Kafka too
		check(t, err)
		_, err = sendConsumerHeartbeat(t, addr, &consumerHeartbeat{Version: 1, Group: g.group,
			MemberID: "passer-by", MemberEpoch: -1, RebalanceTimeoutMillis: -1})
		check(t, err)
	}
	before := g.waitStable(t, "consumer", g.a)

	var megabyteOfTopics []string
	for i := range 4300 {
		megabyteOfTopics = append(megabyteOfTopics, fmt.Sprintf("%0249d", i))
	}
	asExistingMember := func(r *consumerHeartbeat, epoch int32) { r.Group, r.MemberID, r.MemberEpoch = own, "one", epoch }
	for name, c := range map[string]struct {
		mutate func(r *consumerHeartbeat, epoch int32)
		want   error
	}{
		"a future epoch": {func(r *consumerHeartbeat, epoch int32) {
			asExistingMember(r, epoch+7)
		}, kerr.FencedMemberEpoch},
		"an invalid epoch":                {func(r *consumerHeartbeat, _ int32) { r.MemberEpoch = -3 }, kerr.InvalidRequest},
		"an unknown member with an epoch": {func(r *consumerHeartbeat, _ int32) { r.MemberEpoch = 2 }, kerr.UnknownMemberID},
		"an unknown member leaves":        {func(r *consumerHeartbeat, _ int32) { r.MemberEpoch = -1 }, kerr.UnknownMemberID},
		"partitions of an unknown topic": {func(r *consumerHeartbeat, epoch int32) {
			asExistingMember(r, epoch)
			r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{{TopicID: [16]byte{7}, Partitions: []int32{0, -1, 1 << 30}}}
		}, nil},
		"a join with owned partitions": {func(r *consumerHeartbeat, _ int32) {
			r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{{TopicID: [16]byte{7}, Partitions: []int32{0}}}
		}, kerr.InvalidRequest},
		"an unknown assignor": {func(r *consumerHeartbeat, _ int32) {
			r.ServerAssignor = new("sticky")
		}, kerr.UnsupportedAssignor},
		"a pattern that does not parse": {func(r *consumerHeartbeat, _ int32) {
			r.SubscribedTopicRegex = new("orders-(")
		}, kerr.InvalidRegularExpression},
		"a pattern that is not RE2": {func(r *consumerHeartbeat, _ int32) {
			r.SubscribedTopicRegex = new("(?!orders).*")
		}, kerr.InvalidRegularExpression},
		"a million bytes of topics": {func(r *consumerHeartbeat, _ int32) {
			r.SubscribedTopicNames = megabyteOfTopics
		}, kerr.UnknownServerError},
		"a group of another type": {func(r *consumerHeartbeat, _ int32) { r.Group = connect }, kerr.GroupIDNotFound},
	} {
		t.Run(name, func(t *testing.T) {
			for who, addr := range map[string]string{"Kafka": k.Addrs(), "the sidecar": s.Addr()} {
				req := joiningHeartbeat(g.group, "new-member", g.topic)
				c.mutate(req, epochs[addr])
				if _, got := sendConsumerHeartbeat(t, addr, req); got != c.want {
					t.Errorf("%s returned %v, want %v", who, got, c.want)
				}
			}
		})
	}
	java := startBackground(t, "java", javaDriver(t, "consume", s.Addr(), "^orders-(", g.group, kip848)) // the other clients parse the pattern themselves
	_, err := java.WaitLine(0, func(line string) bool { return strings.Contains(line, "not a valid RE2 regular expression") })
	check(t, err)
	g.checkNoRebalance(t, before, "consumer", g.a)
}

// The consumer is assigned all topics while another group keeps committing. The short form uses the embedded broker.
// The long form uses a real Kafka, which takes a minute to create the topics.
func TestPatternSubscriptionToTenThousandTopics(t *testing.T) {
	var s *lab.Sidecar
	if long {
		s = startSidecar(t, dedicatedKafka(t, lab.KafkaConfig{Heap: "2g",
			Props: map[string]string{"log.index.size.max.bytes": "4096"}}))
	} else {
		s = newSidecar(t, "")
		s.Subcommand, s.Args = "dev", nil
		check(t, s.Up())
	}
	names := []string{"aside"}
	for i := range 10_000 {
		names = append(names, fmt.Sprint("wide-", i))
	}
	adm := newAdmin(t, s.Addr())
	for chunk := range slices.Chunk(names, 500) {
		created, err := adm.CreateTopics(waitContext(t), 1, 1, nil, chunk...)
		check(t, errors.Join(err, created.Error()))
	}
	otherGroup := startCommitters(t, names[0], s)
	m := kip848Clients()["franz-go"].consume(t, s.Addr(), "^wide-.*", "wide")
	defer m.Kill()
	wait.NoError(t, func() error {
		if !m.Alive() {
			t.Fatalf("the consumer exited:\n%s", m.Tail(5))
		}
		if n := len(m.ownedPartitions()); n != len(names)-1 {
			return fmt.Errorf("the consumer owns %d partitions", n)
		}
		return nil
	})
	t.Logf("the other group's slowest commit: %s", checkCommitters(t, otherGroup...))
}
