package mirror

import (
	"log/slog"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// An operator requests a migration in either direction, for each owner and each step of a migration.
func TestDestinationDependsOnMigrationStep(t *testing.T) {
	m := New(nil, Config{
		Modes:   Modes{Rules: []ModeRule{{"private", Off}}, Other: MirrorOffsets},
		Cluster: "shop",
	}, nil, slog.New(slog.DiscardHandler), new(tracing.Metrics))
	now := time.Now()
	for home, next := range map[group.Home]struct{ here, upstream group.Home }{
		group.Here:      {group.Here, group.Returning},
		group.Returning: {group.Here, group.Returning},
		group.Writing:   {group.Here, group.Writing},
		group.Vacating:  {-1, group.Vacating},
		group.Upstream:  {group.Adopting, group.Upstream},
		group.Adopting:  {group.Adopting, group.Upstream},
		group.Claiming:  {group.Claiming, group.Vacating},
	} {
		s := group.NewState(group.DefaultConfig())
		s.Import(now, "g", "kafka", true, []group.ImportedOffset{{Topic: "orders", Offset: 7, LeaderEpoch: -1}})
		s.Move(now, "g", home)
		for _, here := range []bool{true, false} {
			want := next.upstream
			if here {
				want = next.here
			}
			got, err := m.Destination(s, "g", here, false)
			if err != nil {
				got = -1
			}
			if got != want {
				t.Errorf("from %v with here=%v it goes to %v (%v), want %v", home, here, got, err, want)
			}
		}
	}
	s := group.NewState(group.DefaultConfig())
	if to, err := m.Destination(s, "unused", false, false); to != group.Upstream || err != nil {
		t.Errorf("a group without members or offsets goes to %v (%v)", to, err)
	}
	for _, id := range []string{"private", m.OwnGroup()} {
		if to, err := m.Destination(s, id, false, false); err == nil {
			t.Errorf("group %s goes to %v", id, to)
		}
	}
}

func TestAllGroupsArePrivateWithoutMirror(t *testing.T) {
	none := None()
	s := group.NewState(group.DefaultConfig())
	s.MoveFor(time.Now(), "shared", group.Upstream, group.IsShare)
	s.Move(time.Now(), "moved", group.Upstream)
	for id, want := range map[string]group.Home{"g": group.Here, "moved": group.Here, "shared": group.Upstream} {
		if got := none.Home(s, id); got != want {
			t.Errorf("the owner of %s is %v, want %v", id, got, want)
		}
	}
	if none.passes || none.Private("g") == nil || none.Immovable("g") == nil {
		t.Error("groups can be migrated upstream without a mirror")
	}
	if _, err := none.Destination(s, "g", false, false); err == nil {
		t.Error("a migration upstream was accepted")
	}
}
