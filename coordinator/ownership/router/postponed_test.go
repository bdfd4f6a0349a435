package router_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// Tests of automatic handovers that KIP-848 members hold up.

const (
	defaultPollInterval = 5 * time.Minute  // max.poll.interval.ms, which is a member's rebalance timeout
	promptHandover      = 12 * time.Second // less than the wait for a late member
)

// postponedFleet has three members with a partition each, and a direct consumer that waits for the late ones.
type postponedFleet struct {
	*fleet
	hung, direct *fleetMember
	original     string    // the partitions' owners
	askedAt      time.Time // when the handover began
}

// withPostponedHandover runs a test after the first late members of a group have hung through a handover.
func withPostponedHandover(t *testing.T, late int, test func(f *postponedFleet)) {
	withFleetOf(t, consumerKinds[:3], coordinatortest.Mirroring, func(base *fleet) {
		base.rebalanceTimeout = defaultPollInterval
		f := &postponedFleet{fleet: base, hung: base.start("hung", false)}
		f.start("b", false)
		f.start("c", false)
		f.expectProgress()
		f.original = strings.Join(f.currentOwners(), " ")

		for _, member := range f.members[:late] {
			member.hangs.Store(true)
		}
		f.direct = f.start("direct", true)
		for f.Report().Home == "here" {
			time.Sleep(100 * time.Millisecond)
		}
		f.askedAt = time.Now()

		time.Sleep(14 * time.Second)
		if slices.Contains(f.currentOwners(), "c") {
			f.T.Error("the handover has not waited for the late members")
		}
		time.Sleep(5 * time.Second)
		test(f)
	})
}

// expectUndisturbed checks for a while that the members keep their partitions, and that the group is in the state in
// which the liveness probe judges them.
func (f *postponedFleet) expectUndisturbed(length time.Duration) {
	f.T.Helper()
	const interval = 2 * time.Second
	for range length / interval {
		report := f.Report()
		owners := strings.Join(f.currentOwners(), " ")
		if owners != f.original || report.Home != "here" || report.State != "Stable" {
			f.T.Errorf("%v after the handover began, the group is %s and %s, and the owners are %q, want %q",
				time.Since(f.askedAt), report.Home, report.State, owners, f.original)
			return
		}
		time.Sleep(interval)
	}
}

// expectHandover checks that the group reaches the upstream cluster in time.
func (f *fleet) expectHandover(within time.Duration) {
	f.T.Helper()
	time.Sleep(within)
	f.ExpectEqual(f.Report().Home, "upstream")
}

func TestHungMemberStopsTheOthersOnce(t *testing.T) {
	endings := map[string]func(hung *fleetMember){
		"it revokes": func(hung *fleetMember) { hung.hangs.Store(false) },
		"it leaves":  (*fleetMember).stop,
	}
	for name, end := range endings {
		t.Run(name, func(t *testing.T) {
			withPostponedHandover(t, 1, func(f *postponedFleet) {
				f.expectUndisturbed(4 * time.Minute)
				if summary := f.Report().Summary; !regexp.MustCompile(`in time: [^,]*hung[^,]*$`).MatchString(summary) {
					f.T.Errorf("the summary does not name the member: %s", summary)
				}

				end(f.hung)
				f.expectHandover(promptHandover)
				f.expectProgress()
			})
		})
	}
}

func TestLateMemberIsFencedAtItsRebalanceTimeout(t *testing.T) {
	withPostponedHandover(t, 1, func(f *postponedFleet) {
		f.expectUndisturbed(time.Until(f.askedAt.Add(defaultPollInterval + 4*time.Second)))
		f.expectHandover(promptHandover)
		if log := f.LogOutput.String(); !strings.Contains(log, "did not revoke partitions within 5m") {
			f.T.Errorf("the log does not say why the member was removed:\n%s", log)
		}
	})
}

func TestLateMemberThatRevokesReadsWhileAnotherIsLate(t *testing.T) {
	withPostponedHandover(t, 2, func(f *postponedFleet) {
		f.hung.hangs.Store(false)
		time.Sleep(5 * time.Second)
		f.expectUndisturbed(2 * time.Minute)

		f.members[1].hangs.Store(false)
		f.expectHandover(promptHandover)
		f.expectProgress()
	})
}

func TestLateMemberIsLeftAloneOnceNoDirectConsumerWaits(t *testing.T) {
	withPostponedHandover(t, 1, func(f *postponedFleet) {
		f.direct.stop()
		f.expectUndisturbed(defaultPollInterval + time.Minute)

		// The next direct consumer stops nobody, and the late member gets its whole timeout again.
		again := f.start("again", true)
		f.expectUndisturbed(defaultPollInterval - time.Minute)
		again.stop()
		f.expectUndisturbed(10 * time.Second)

		// It still follows the last request that it got, and then has its partition back.
		f.hung.hangs.Store(false)
		time.Sleep(5 * time.Second)
		f.expectUndisturbed(10 * time.Second)

		f.start("last", true)
		f.expectHandover(promptHandover + 3*time.Second)
		f.expectProgress()
	})
}

func TestLateMemberIsNotFencedWhileTheHandoverIsImpossible(t *testing.T) {
	withPostponedHandover(t, 1, func(f *postponedFleet) {
		// The direct consumer is cut off too.
		f.direct.disconnected <- struct{}{}
		f.Upstream.WithLock(func() { f.Upstream.Down = true })
		f.expectUndisturbed(defaultPollInterval + time.Minute)

		f.Upstream.WithLock(func() { f.Upstream.Down = false })
		close(f.direct.quit)
		<-f.direct.disconnected
		<-f.direct.stopped
	})
}

// Their polls never fall into the same 15 s.
func TestSlowMembersAreHandedOverWithoutBeingFenced(t *testing.T) {
	withFleetOf(t, consumerKinds[:3], coordinatortest.Mirroring, func(f *fleet) {
		f.rebalanceTimeout = time.Minute
		slow := []*fleetMember{f.start("a", false), f.start("b", false)}
		f.expectProgress()
		for _, member := range slow {
			member.hangs.Store(true)
		}

		f.start("direct", true)
		for turn := range 6 {
			time.Sleep(20 * time.Second)
			slow[turn%2].pollsOnce.Store(true)
		}

		report := f.Report()
		f.ExpectEqual(report.Home, "upstream")
		for _, rebalance := range report.Rebalances {
			if slices.ContainsFunc(rebalance.Causes, func(c group.Cause) bool { return c.Why == group.NotRevoked }) {
				f.T.Errorf("a slow member was fenced: %s", rebalance.Explain())
			}
		}
	})
}

// The KIP-848 members of a group with both protocols were never asked, so they are not late.
func TestLateClassicMemberDoesNotStopKIP848Members(t *testing.T) {
	mixed := []clientKind{{name: "cooperative-sticky", kip848Every: 2, cooperative: true}}
	withFleetOf(t, mixed, coordinatortest.Mirroring, func(base *fleet) {
		base.rebalanceTimeout = defaultPollInterval
		f := &postponedFleet{fleet: base}
		f.start("first", false)
		f.hung = f.start("classic", false)
		f.start("last", false)
		f.expectProgress()
		f.original = strings.Join(f.currentOwners(), " ")

		f.hung.hangs.Store(true)
		f.start("direct", true)
		f.askedAt = time.Now()
		time.Sleep(20 * time.Second)
		f.expectUndisturbed(2 * time.Minute)

		f.hung.hangs.Store(false)
		f.expectHandover(promptHandover)
		f.expectProgress()
	})
}
