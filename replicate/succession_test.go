package replicate

import (
	"errors"
	"slices"
	"testing"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

func TestSuccessorClusterIsRecognizedByID(t *testing.T) {
	first := uuid.NewV4()
	second := nextClusterID(first)
	third, rival := nextClusterID(second), nextClusterID(second)
	for name, c := range map[string]struct {
		id, other uuid.UUID
		want      bool
	}{
		"its follower": {second, first, true}, "a later one": {third, first, true}, "the next but one": {third, second, true},
		"the one before": {first, second, false}, "itself": {second, second, false}, "the first itself": {first, first, false},
		"a rival recovery": {rival, third, true}, "and the other way": {third, rival, true},
		"an unrelated cluster": {nextClusterID(uuid.NewV4()), first, false}, "a new one": {uuid.NewV4(), first, false},
	} {
		if got := Supersedes(c.id.String(), c.other.String()); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
	if Supersedes("", first.String()) || Supersedes(second.String(), "") {
		t.Error("Supersedes is true for an empty ID")
	}
}

// First the voters are lost: a remaining replica recovers the cluster, and the others join it empty. Then all replicas
// are lost: a forwarder bootstraps a successor, which the last forwarder discovers.
func TestStandbyOrForwarderRecoversAfterVotersAreLost(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 7, nil)
		f.awaitRoles(3, 2, 2)
		f.put("key", "value")
		lost := f.all[0].n.Status().ClusterID
		for _, s := range f.all {
			wait.For(t, "the active sidecar to be known", s.n.HasActive)
		}
		for _, s := range f.liveSidecars(RoleVoter) {
			s.stop()
		}
		orphaned := func() bool {
			return !slices.ContainsFunc(f.liveSidecars(""), func(s *sidecar) bool { return s.n.HasActive() })
		}
		wait.For(t, "notice of the loss", orphaned)
		for _, s := range f.liveSidecars("") { // gossip may consider them alive for a long time
			if slices.ContainsFunc(s.n.Members(), func(m MemberInfo) bool { return m.Active }) {
				t.Errorf("a dead sidecar is active: %+v", s.n.Members())
			}
		}
		copies, forwarders := f.liveSidecars(RoleStandby), f.liveSidecars(RoleForwarder)
		for i, s := range copies {
			wait.For(t, "the survey to show the other standby and three voters", func() bool {
				got := s.n.Survey(t.Context())
				return got.Own.LastIndex > 0 && len(got.Voters) == 3 &&
					slices.Equal(got.Replicas, []Position{copies[1-i].n.Survey(t.Context()).Own})
			})
		}
		for _, s := range forwarders {
			wait.For(t, "a forwarder to find both replicas", func() bool { return len(s.n.Survey(t.Context()).Replicas) == 2 })
		}
		copies[0].stop()
		if err := Recover(copies[0].dir, func(Survivor) error { return nil }); err != nil {
			t.Fatal(err)
		}
		on := f.add(copies[0].dir, nil)
		if f.active() != on || on.value("key") != "value" || !Supersedes(on.n.Status().ClusterID, lost) {
			t.Errorf("%+v has %q", on.n.Status(), on.value("key"))
		}
		copies[1].stop()
		if destination, err := Quarantine(copies[1].dir); err != nil || destination == "" {
			t.Fatal(err)
		}
		f.add(copies[1].dir, nil)
		f.awaitRoles(3, 1, 0)
		f.put("key", "newer")

		// Nodes that left the configuration have at best a stale replica.
		term, _, _ := on.n.Active()
		lost = on.n.Status().ClusterID
		last := f.add(t.TempDir(), nil)
		other := f.add(t.TempDir(), nil)
		f.awaitRoles(3, 2, 1)
		if last.n.Status().Role != RoleForwarder {
			last, other = other, last
		}
		wait.For(t, "the active sidecar to be known", last.n.HasActive)
		for _, s := range f.liveSidecars("") {
			if s != last {
				s.stop()
			}
		}
		wait.For(t, "notice of the loss", orphaned)
		if got := last.n.Survey(t.Context()); got.Own.LastIndex > 0 || len(got.Replicas) > 0 {
			t.Errorf("the survey shows a replica: %+v", got)
		}
		bystander := f.add(t.TempDir(), nil)
		last.stop()
		if err := BootstrapSuccessor(last.dir, lost, term); err != nil {
			t.Fatal(err)
		}
		if err := BootstrapSuccessor(copies[0].dir, lost, term); err != nil { // the stale replica is quarantined
			t.Fatal(err)
		}
		bootstrapNode := f.add(last.dir, nil)
		f.put("key", "newest")
		wait.For(t, "the active sidecar to be known", func() bool {
			newer, active, _ := bystander.n.Active()
			return active == bootstrapNode.n.ID() && newer > term
		})
		if id := bootstrapNode.n.Status().ClusterID; !Supersedes(id, lost) {
			t.Errorf("%s after %s", id, lost)
		}
	})
}

// The replacement never met the lost cluster, so its terms and indexes are lower than those that the survivors know.
func TestSurvivorsFollowReplacementCluster(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 5, nil)
		f.awaitRoles(3, 2, 0)
		lost, holders := f.active().n.Status().ClusterID, f.liveSidecars("")
		forwarder := f.add(t.TempDir(), nil)
		client := f.add(t.TempDir(), func(_ int, c *Config) { c.Cluster.RequestedRole = RoleClient })
		wait.For(t, "the active sidecar to be known", func() bool { return forwarder.n.HasActive() && client.n.HasActive() })
		for _, s := range holders {
			s.stop()
		}
		empty := f.add(t.TempDir(), nil)
		empty.stop()
		if err := BootstrapSuccessor(empty.dir, lost, 0); err != nil {
			t.Fatal(err)
		}
		replacement := f.add(empty.dir, nil)
		f.put("key", "value")
		for _, s := range []*sidecar{forwarder, client} {
			wait.For(t, "survivor to follow the replacement", func() bool {
				_, active, _ := s.n.Active()
				return active == replacement.n.ID() && s.n.LogID() == replacement.n.LogID()
			})
		}
		wait.For(t, "forwarder to get a replica", func() bool {
			return forwarder.n.Status().Role == RoleStandby && forwarder.value("key") == "value"
		})
		wait.For(t, "configuration of the replacement", func() bool {
			_, _, members, _ := forwarder.n.membership.status.configuration()
			return slices.Contains(members, forwarder.n.ID())
		})
	})
}

// liveSidecars returns the running sidecars with the given role, or all of them if role is "".
func (f *fleet) liveSidecars(role string) (found []*sidecar) {
	for _, s := range f.all {
		if !s.ended() && (role == "" || s.n.Status().Role == role) {
			found = append(found, s)
		}
	}
	return found
}

func TestStoreOfSupersededClusterIsNotOpened(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 1, nil)
		f.put("key", "value")
		id := f.all[0].n.Status().ClusterID
		f.all[0].stop()
		c := f.all[0].config
		for _, gone := range []bool{true, false} {
			c.Cluster.Superseded = func(own string) bool {
				if own != id {
					t.Errorf("asked for %s, not %s", own, id)
				}
				return gone
			}
			n, err := Open(c)
			if errors.Is(err, ErrSuperseded) != gone {
				t.Errorf("Open returned %v, want ErrSuperseded: %v", err, gone)
			}
			if err == nil {
				if err := n.Close(); err != nil {
					t.Error(err)
				}
			}
		}
	})
}
