//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// rawMember is a member of a large group, with its own connection.
type rawMember struct {
	*rawConn
	group         string
	number        int
	id            string
	generation    int32
	memberIDs     []string // all members, if this one is the leader
	metadataBytes int      // size of the member metadata that the leader received
}

// joinGroup joins with the metadata of a Java consumer that subscribes to topics and owns one partition in each of
// the first owned topics.
func (a *rawMember) joinGroup(topics []string, owned int) error {
	metadata := kmsg.NewConsumerMemberMetadata()
	metadata.Version, metadata.Topics = 1, topics
	for _, name := range topics[:owned] {
		metadata.OwnedPartitions = append(metadata.OwnedPartitions,
			kmsg.ConsumerMemberMetadataOwnedPartition{Topic: name, Partitions: []int32{int32(a.number)}})
	}
	join := kmsg.NewPtrJoinGroupRequest()
	join.Version, join.Group, join.MemberID, join.ProtocolType = 5, a.group, a.id, "consumer"
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 60_000, 60_000
	for _, name := range []string{"range", "cooperative-sticky"} {
		join.Protocols = append(join.Protocols, kmsg.JoinGroupRequestProtocol{Name: name, Metadata: metadata.AppendTo(nil)})
		metadata.Generation, metadata.Version = a.generation, 2
	}
	for {
		resp, err := a.roundTrip(join, time.Minute)
		if err != nil {
			return err
		}
		joined := resp.(*kmsg.JoinGroupResponse)
		if err = kerr.ErrorForCode(joined.ErrorCode); errors.Is(err, kerr.MemberIDRequired) {
			join.MemberID = joined.MemberID
			continue
		}
		a.id, a.generation, a.memberIDs, a.metadataBytes = joined.MemberID, joined.Generation, nil, 0
		for _, m := range joined.Members {
			a.memberIDs = append(a.memberIDs, m.MemberID)
			a.metadataBytes += len(m.ProtocolMetadata)
		}
		return err
	}
}

// syncGroup sends SyncGroup. The leader assigns each member its own id, and every member checks that it receives
// that.
func (a *rawMember) syncGroup() error {
	req := kmsg.NewPtrSyncGroupRequest()
	req.Version, req.Group, req.MemberID, req.Generation = 3, a.group, a.id, a.generation
	for _, id := range a.memberIDs {
		req.GroupAssignment = append(req.GroupAssignment,
			kmsg.SyncGroupRequestGroupAssignment{MemberID: id, MemberAssignment: []byte(id)})
	}
	resp, err := a.roundTrip(req, time.Minute)
	if err != nil {
		return err
	}
	synced := resp.(*kmsg.SyncGroupResponse)
	if err = kerr.ErrorForCode(synced.ErrorCode); err == nil && string(synced.MemberAssignment) != a.id {
		err = fmt.Errorf("member %s got assignment %q", a.id, synced.MemberAssignment)
	}
	return err
}

func (a *rawMember) heartbeat() error {
	req := kmsg.NewPtrHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.Generation = 3, a.group, a.id, a.generation
	resp, err := a.roundTrip(req, wait.Timeout)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.(*kmsg.HeartbeatResponse).ErrorCode)
}

// A thousand members that subscribe to a hundred topics form a group through three sidecars, rebalance while they own
// partitions, and are still members after the active sidecar is killed.
func TestThousandMembersWithHundredTopicsSurviveFailover(t *testing.T) {
	longOnly(t, "it takes half a minute")
	const members = 1000
	k := sharedKafka(t, lab.Newest)
	c := startCluster(t, k, 3, 3, "--group-initial-rebalance-delay", "10s")
	var topics []string
	for i := range 100 {
		topics = append(topics, fmt.Sprintf("company.department.events-%03d", i))
	}
	var all []*rawMember
	for i := range members {
		all = append(all, &rawMember{rawConn: dialRaw(t, c.Sidecars[i%3].Addr()), group: "assembly", number: i})
	}
	forAll := func(what string, do func(a *rawMember) error) {
		t.Helper()
		start, errs := time.Now(), make([]error, len(all))
		var wg sync.WaitGroup
		for i, a := range all {
			wg.Go(func() { errs[i] = do(a) })
		}
		wg.Wait()
		failed := 0
		for _, err := range errs {
			if err != nil {
				if failed++; failed == 1 {
					t.Errorf("%s: %v", what, err)
				}
			}
		}
		if failed > 0 {
			t.Fatalf("%s: %d of %d failed", what, failed, len(all))
		}
		t.Logf("%s: %s", what, time.Since(start).Round(time.Millisecond))
	}
	for _, owned := range []int{0, 10, 100} {
		forAll(fmt.Sprintf("joining with partitions of %d topics", owned), func(a *rawMember) error {
			return a.joinGroup(topics, owned)
		})
		for _, a := range all {
			if len(a.memberIDs) > 0 {
				t.Logf("the leader received %d KB of metadata for %d members", a.metadataBytes>>10, len(a.memberIDs))
			}
		}
		forAll("syncing", (*rawMember).syncGroup)
	}
	victim := activeSidecar(t, c)
	var survivors []*rawMember
	for i, a := range all {
		if c.Sidecars[i%3] != victim {
			survivors = append(survivors, a)
		}
	}
	all = survivors
	victim.Kill()
	forAll("heartbeats after the active sidecar was killed", (*rawMember).heartbeat)
}
