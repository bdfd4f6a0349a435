//go:build e2e

package limits

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// A thousand members that subscribe to a hundred topics form a group through three sidecars, rebalance while they own
// partitions, and are still members after the active sidecar is killed.
func TestThousandMembersWithHundredTopicsSurviveFailover(t *testing.T) {
	rig.LongOnly(t, "it takes half a minute")
	const members = 1000
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3, "--group-initial-rebalance-delay", "10s")
	var topics []string
	for i := range 100 {
		topics = append(topics, fmt.Sprintf("company.department.events-%03d", i))
	}
	var all []*rig.RawMember
	for i := range members {
		all = append(all, &rig.RawMember{RawConn: rig.DialRaw(t, c.Sidecars[i%3].Addr()), GroupID: "assembly", Number: i})
	}
	forAll := func(what string, do func(a *rig.RawMember) error) {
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
		forAll(fmt.Sprintf("joining with partitions of %d topics", owned), func(a *rig.RawMember) error {
			return a.JoinGroup(topics, owned)
		})
		for _, a := range all {
			if len(a.MemberIDs) > 0 {
				t.Logf("the leader received %d KB of metadata for %d members", a.MetadataBytes>>10, len(a.MemberIDs))
			}
		}
		forAll("syncing", (*rig.RawMember).SyncGroup)
	}
	victim := rig.ActiveSidecar(t, c)
	var survivors []*rig.RawMember
	for i, a := range all {
		if c.Sidecars[i%3] != victim {
			survivors = append(survivors, a)
		}
	}
	all = survivors
	victim.Kill()
	forAll("heartbeats after the active sidecar was killed", (*rig.RawMember).Heartbeat)
}

// The consumer is assigned all topics while another group keeps committing. The short form uses the embedded broker.
// The long form uses a real Kafka, which takes a minute to create the topics.
func TestPatternSubscriptionToTenThousandTopics(t *testing.T) {
	var s *lab.Sidecar
	if rig.Long {
		s = rig.StartSidecar(t, rig.OwnKafkaWith(t, lab.KafkaConfig{Heap: "2g",
			Props: map[string]string{"log.index.size.max.bytes": "4096"}}))
	} else {
		s = rig.NewSidecar(t, "")
		s.Subcommand, s.Args = "dev", nil
		rig.Check(t, s.Up())
	}
	names := []string{"aside"}
	for i := range 10_000 {
		names = append(names, fmt.Sprint("wide-", i))
	}
	adm := rig.NewAdmin(t, s.Addr())
	for chunk := range slices.Chunk(names, 500) {
		created, err := adm.CreateTopics(rig.Context(t), 1, 1, nil, chunk...)
		rig.Check(t, errors.Join(err, created.Error()))
	}
	otherGroup := rig.StartCommitters(t, names[0], s)
	m := rig.KIP848Clients()["franz-go"].Consume(t, s.Addr(), "^wide-.*", "wide")
	defer m.Kill()
	wait.NoError(t, func() error {
		if !m.Alive() {
			t.Fatalf("the consumer exited:\n%s", m.Tail(5))
		}
		if n := len(m.OwnedPartitions()); n != len(names)-1 {
			return fmt.Errorf("the consumer owns %d partitions", n)
		}
		return nil
	})
	t.Logf("the other group's slowest commit: %s", rig.CheckCommitters(t, otherGroup...))
}
