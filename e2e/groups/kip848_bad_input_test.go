//go:build e2e

package groups

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The same invalid KIP-848 heartbeats go to Kafka and to the sidecar. At the sidecar they target a group with a real
// consumer, which must not be disturbed. The Java client reports an invalid pattern to its user.
func TestInvalidConsumerHeartbeatsGetKafkasErrorCodes(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--upstream-offsets", "off") // the test uses the same groups upstream
	g := rig.NewTrackedGroup(t, k, rig.KIP848Clients()["franz-go"], s.Addr(), "mistaken")
	g.A = g.Join(t)

	const own, connect = "mistaken-own", "mistaken-connect"
	epochs := map[string]int32{} // of member "one" in the group own, by address
	for _, addr := range []string{k.Addrs(), s.Addr()} {
		wait.NoError(t, func() (err error) { // Kafka first has to create __consumer_offsets
			_, _ = rig.NewAdmin(t, addr).FetchOffsets(rig.Context(t), own)
			if epochs[addr], err = rig.SendConsumerHeartbeat(t, addr, rig.JoiningHeartbeat(own, "one", g.Topic)); err == nil && epochs[addr] < 2 {
				err = errors.New("the member has no assignment yet")
			}
			return err
		})
		join := kmsg.NewPtrJoinGroupRequest()
		join.Version, join.Group, join.ProtocolType = 3, connect, "connect"
		join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = int32(rig.LongSession.Milliseconds()),
			int32(rig.LongSession.Milliseconds())
		join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "sessioned", Metadata: []byte("worker")}}
		_, err := rig.DialRaw(t, addr).RoundTrip(join, wait.Timeout)
		rig.Check(t, err)
		_, err = rig.SendConsumerHeartbeat(t, addr, rig.JoiningHeartbeat(g.GroupID, "passer-by", "no-such-topic")) // creates the group in Kafka too
		rig.Check(t, err)
		_, err = rig.SendConsumerHeartbeat(t, addr, &rig.ConsumerHeartbeat{Version: 1, Group: g.GroupID,
			MemberID: "passer-by", MemberEpoch: -1, RebalanceTimeoutMillis: -1})
		rig.Check(t, err)
	}
	before := g.WaitStable(t, "consumer", g.A)

	var megabyteOfTopics []string
	for i := range 4300 {
		megabyteOfTopics = append(megabyteOfTopics, fmt.Sprintf("%0249d", i))
	}
	asExistingMember := func(r *rig.ConsumerHeartbeat, epoch int32) { r.Group, r.MemberID, r.MemberEpoch = own, "one", epoch }
	for name, c := range map[string]struct {
		mutate func(r *rig.ConsumerHeartbeat, epoch int32)
		want   error
	}{
		"a future epoch": {func(r *rig.ConsumerHeartbeat, epoch int32) {
			asExistingMember(r, epoch+7)
		}, kerr.FencedMemberEpoch},
		"an invalid epoch":                {func(r *rig.ConsumerHeartbeat, _ int32) { r.MemberEpoch = -3 }, kerr.InvalidRequest},
		"an unknown member with an epoch": {func(r *rig.ConsumerHeartbeat, _ int32) { r.MemberEpoch = 2 }, kerr.UnknownMemberID},
		"an unknown member leaves":        {func(r *rig.ConsumerHeartbeat, _ int32) { r.MemberEpoch = -1 }, kerr.UnknownMemberID},
		"partitions of an unknown topic": {func(r *rig.ConsumerHeartbeat, epoch int32) {
			asExistingMember(r, epoch)
			r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{{TopicID: [16]byte{7},
				Partitions: []int32{0, -1, 1 << 30}}}
		}, nil},
		"a join with owned partitions": {func(r *rig.ConsumerHeartbeat, _ int32) {
			r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{{TopicID: [16]byte{7}, Partitions: []int32{0}}}
		}, kerr.InvalidRequest},
		"an unknown assignor": {func(r *rig.ConsumerHeartbeat, _ int32) {
			r.ServerAssignor = new("sticky")
		}, kerr.UnsupportedAssignor},
		"a pattern that does not parse": {func(r *rig.ConsumerHeartbeat, _ int32) {
			r.SubscribedTopicRegex = new("orders-(")
		}, kerr.InvalidRegularExpression},
		"a pattern that is not RE2": {func(r *rig.ConsumerHeartbeat, _ int32) {
			r.SubscribedTopicRegex = new("(?!orders).*")
		}, kerr.InvalidRegularExpression},
		"a million bytes of topics": {func(r *rig.ConsumerHeartbeat, _ int32) {
			r.SubscribedTopicNames = megabyteOfTopics
		}, kerr.UnknownServerError},
		"a group of another type": {func(r *rig.ConsumerHeartbeat, _ int32) { r.Group = connect }, kerr.GroupIDNotFound},
	} {
		t.Run(name, func(t *testing.T) {
			for who, addr := range map[string]string{"Kafka": k.Addrs(), "the sidecar": s.Addr()} {
				req := rig.JoiningHeartbeat(g.GroupID, "new-member", g.Topic)
				c.mutate(req, epochs[addr])
				if _, got := rig.SendConsumerHeartbeat(t, addr, req); got != c.want {
					t.Errorf("%s returned %v, want %v", who, got, c.want)
				}
			}
		})
	}
	java := rig.StartBackground(t, "java", rig.JavaDriver(t, "consume", s.Addr(), "^orders-(", g.GroupID, rig.KIP848)) // the other clients parse the pattern themselves
	_, err := java.WaitLine(0, func(line string) bool {
		return strings.Contains(line, "not a valid RE2 regular expression")
	})
	rig.Check(t, err)
	g.CheckNoRebalance(t, before, "consumer", g.A)
}
