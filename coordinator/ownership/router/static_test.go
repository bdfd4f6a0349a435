package router_test

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
)

// Tests of handovers that stopped static members could hold up until their sessions expire.

var staticKinds = []clientKind{classicKinds[1], consumerKinds[2]}

// withStaticFleet runs a test on a claimed group whose three members have the default timeouts.
func withStaticFleet(t *testing.T, kinds []clientKind, test func(f *fleet)) {
	withFleetOf(t, kinds, coordinatortest.Mirroring, func(f *fleet) {
		f.sessionTimeout = 45 * time.Second
		f.rebalanceTimeout = defaultPollInterval
		for _, name := range []string{"a", "b", "c"} {
			f.start(name, false)
		}
		f.expectProgress()
		test(f)
	})
}

// kill stops a member without a word to its coordinator.
func (c *fleetMember) kill() {
	c.isKilled.Store(true)
	c.stop()
}

func TestDirectConsumerReplacesItsStaticMember(t *testing.T) {
	withStaticFleet(t, staticKinds, func(f *fleet) {
		f.members[0].kill()
		f.start("a", true)
		f.expectHandover(promptHandover)
		f.expectProgress()
	})
}

func TestDirectConsumerReplacesItsStaticMemberDuringAHandover(t *testing.T) {
	// After the longer delay, the handover of a KIP-848 group has been postponed.
	for _, delay := range []time.Duration{5 * time.Second, 20 * time.Second} {
		t.Run(delay.String(), func(t *testing.T) {
			withStaticFleet(t, staticKinds, func(f *fleet) {
				f.members[1].kill()
				f.start("first", true)
				time.Sleep(delay)
				if f.Report().Home == "upstream" {
					f.T.Error("the handover has not waited for a member that nobody has replaced")
				}

				f.start("b", true)
				f.expectHandover(promptHandover)
				f.expectProgress()
			})
		})
	}
}

func TestHandoverDoesNotWaitForAStaticMemberThatHasLeft(t *testing.T) {
	withStaticFleet(t, staticKinds[1:], func(f *fleet) {
		f.members[0].keepsPlace.Store(true)
		f.members[0].stop()
		f.start("another", true)
		f.expectHandover(promptHandover)
		f.expectProgress()
	})
}

// The upstream group still lists the direct consumer, which must not remove its own successor at the next Read.
func TestDirectConsumerReplacesAStaticMemberOnlyOnce(t *testing.T) {
	withStaticFleet(t, staticKinds[1:], func(f *fleet) {
		f.members[2].hangs.Store(true)
		f.members[0].kill()
		direct := f.start("a", true)
		time.Sleep(20 * time.Second)
		direct.kill()

		f.start("a", false)
		time.Sleep(5 * time.Second)
		f.start("first", true)
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			if members := f.Report().Members; len(members) != 3 {
				f.T.Errorf("the group has %d members, want the restarted one too", len(members))
				break
			}
		}
		f.members[2].hangs.Store(false)
	})
}
