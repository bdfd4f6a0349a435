package router_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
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

// startFailoverWithReport starts a failover in which the next active sidecar knows that no member was silent.
func (f *fleet) startFailoverWithReport() {
	f.SetSilence(&coordinator.SilenceReport{At: time.Now()})
	f.StartFailover()
}

// A new active sidecar cannot tell whether a direct consumer has joined before or after the member with its instance id.
func TestStoppedDirectConsumerDoesNotReplaceALiveMemberAfterAFailover(t *testing.T) {
	failovers := map[string]func(f *fleet, live *fleetMember){
		"it sends heartbeats": func(f *fleet, _ *fleetMember) { f.startFailoverWithReport() },
		"its sidecar reports it late": func(f *fleet, live *fleetMember) {
			live.pauseDuring(func() {
				f.startFailoverWithReport()
				time.Sleep(time.Second)
				f.ReportSilence(group.Silences{group.HashMember("g", live.memberID): time.Second})
			})
		},
		"its sidecar reports it at once": func(f *fleet, live *fleetMember) {
			live.pauseDuring(func() {
				f.Upstream.WithLock(func() { f.Upstream.Down = true })
				f.startFailoverWithReport()
				time.Sleep(100 * time.Millisecond)
				f.ReportSilence(group.Silences{group.HashMember("g", live.memberID): time.Second})
				f.Upstream.WithLock(func() { f.Upstream.Down = false })
			})
		},
		"all sidecars restart": func(f *fleet, live *fleetMember) { live.pauseDuring(f.StartFailover) },
	}
	for name, failOver := range failovers {
		t.Run(name, func(t *testing.T) {
			withStaticFleet(t, staticKinds[1:], func(f *fleet) {
				f.members[2].hangs.Store(true)
				f.members[0].kill()
				direct := f.start("a", true)
				time.Sleep(20 * time.Second)
				direct.kill()
				live := f.start("a", false)
				time.Sleep(5 * time.Second)

				removed := make(chan bool)
				go func() {
					wasRemoved := false
					for range 100 {
						time.Sleep(100 * time.Millisecond)
						members := len(f.Report().Members)
						wasRemoved = wasRemoved || (members > 0 && members < 3)
					}
					removed <- wasRemoved
				}()
				failOver(f, live)
				if <-removed {
					f.T.Error("the live member was removed")
				}
				f.members[2].hangs.Store(false)
			})
		})
	}
}

// pauseDuring holds up a member's requests during an event, and for 10 s after it.
func (c *fleetMember) pauseDuring(event func()) {
	c.disconnected <- struct{}{}
	event()
	time.Sleep(10 * time.Second)
	<-c.disconnected
}

func TestDirectConsumerReplacesItsStaticMemberAcrossAFailover(t *testing.T) {
	withStaticFleet(t, staticKinds, func(f *fleet) {
		f.members[0].kill()
		f.start("a", true)
		synctest.Wait()
		f.startFailoverWithReport()
		f.expectHandover(promptHandover)
		f.expectProgress()
	})
}

// A stopping pod hands over the active role, and reports its member, just before that member exits.
func TestDirectConsumerReplacesItsStaticMemberSoonAfterAFailover(t *testing.T) {
	withStaticFleet(t, staticKinds, func(f *fleet) {
		f.members[0].kill()
		f.startFailoverWithReport()
		synctest.Wait()
		f.ReportSilence(group.Silences{group.HashMember("g", f.members[0].memberID): time.Second})
		time.Sleep(300 * time.Millisecond)
		f.start("a", true)
		f.expectHandover(promptHandover)
		f.expectProgress()
	})
}

func TestDirectConsumerReplacesAStaticMemberThatStopsBeforeTheFirstRead(t *testing.T) {
	withStaticFleet(t, staticKinds, func(f *fleet) {
		f.Upstream.WithLock(func() { f.Upstream.Down = true })
		f.startFailoverWithReport()
		time.Sleep(time.Second)
		f.members[0].kill()
		f.Closed(f.members[0].session.Client.Session)
		f.Upstream.WithLock(func() { f.Upstream.Down = false })
		f.start("a", true)
		f.expectHandover(promptHandover)
		f.expectProgress()
	})
}
