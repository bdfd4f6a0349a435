package recovery

import (
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
)

// loseMajority stops all pods but a follower, and returns that one after it has noticed the loss.
func (w *world) loseMajority() *pod {
	survivor := w.follower()
	w.stopAllBut(survivor)
	w.run(2 * time.Second)
	return survivor
}

// The majority returns, commits and dies again, and the survivor cannot see any of it.
func TestSurvivorThatMayHaveMissedAnActiveSidecarWaits(t *testing.T) {
	suspend := func(p *pod) { p.paused = true }
	for name, c := range map[string]struct {
		blind    func(*pod)
		duration time.Duration
	}{
		"suspended":         {suspend, 20 * time.Second},
		"briefly suspended": {suspend, 0},
		"cut off":           {func(p *pod) { p.cutOff, p.zone = true, 1 }, 20 * time.Second},
		"suspended after deciding": {func(p *pod) {
			p.offsetsTake = time.Second
			for p.judged == NoOffsets {
				p.run(simTick)
			}
			suspend(p)
		}, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			settled(t, privateModes, 3, func(w *world) {
				survivor := w.loseMajority()
				c.blind(survivor)
				for _, p := range w.pods {
					p.start()
				}
				w.run(time.Second)
				w.stopAllBut(survivor)
				w.run(c.duration)

				survivor.paused, survivor.cutOff = false, false
				w.runExpecting(privateWait-20*time.Second, 0)
				w.runExpecting(time.Minute, 1)
			})
		})
	}
}

func TestResumedLeaderDoesNotVouchForItself(t *testing.T) {
	settled(t, privateModes, 3, func(w *world) {
		leader := w.holder
		w.stopAllBut(leader)
		leader.paused = true
		w.run(20 * time.Second)

		// Its watcher runs before raft notices the loss.
		leader.paused = false
		w.sleep(2 * simTick)
		w.runExpecting(time.Minute, 0)
	})
}

func TestSurvivorStaysInSyncThroughSmallDelays(t *testing.T) {
	for name, delay := range map[string]func(*pod){
		"a slow round": func(p *pod) { p.offsetsTake = 10 * time.Second },
		"a failed read": func(p *pod) {
			p.run(5 * time.Second)
			p.cutOff = true
			p.run(2 * time.Second)
			p.cutOff = false
		},
	} {
		t.Run(name, func(t *testing.T) {
			settled(t, privateModes, 3, func(w *world) {
				delay(w.loseMajority())
				w.runExpecting(30*time.Second, 1)
			})
		})
	}
}

func TestWaitsStandStillWhileTheLeaseIsUnreadable(t *testing.T) {
	for config, wait := range map[Config]time.Duration{defaults: lossTimeout, privateModes: privateWait} {
		settled(t, config, 3, func(w *world) {
			w.kafkaDown = true
			w.loseMajority()
			w.run(2 * privateWait)

			w.kafkaDown = false
			w.runExpecting(wait-2*pollInterval, 0)
			w.runExpecting(10*time.Second, 1)
		})
	}
}

// The ACL is granted while the survivor waits. That changes nothing, unless the cluster then runs and can mirror.
func TestRecoveryHasTheDenialsSinceTheLoss(t *testing.T) {
	denials := ownership.Denials{"g": {"orders"}}
	for runsAgain, want := range map[bool]ownership.Denials{false: denials, true: {}} {
		settled(t, defaults, 3, func(w *world) {
			survivor := w.loseMajority()
			survivor.stop()
			survivor.offsets, survivor.denials = Private, denials
			survivor.start()
			w.runExpecting(time.Minute, 0)

			survivor.offsets, survivor.denials = Mirrored, nil
			if runsAgain {
				survivor.zone = 1
				for _, p := range w.pods {
					p.start()
				}
				w.run(time.Minute)
				w.stopAllBut(survivor)
			}

			w.runExpecting(time.Minute, 1)
			if got := survivor.lastOrder; !got.MayLag || !reflect.DeepEqual(got.Denied, want) {
				w.Errorf("got %+v, want the denials %v", got, want)
			}
		})
	}
}

// The later checks, including the one before the election, fail for one group and find a topic granted in the other.
func TestDenialsAreCollectedThroughoutTheWait(t *testing.T) {
	longWait := defaults
	longWait.Wait = privateWait
	for name, config := range map[string]Config{"default": defaults, "private": privateModes, "long wait": longWait} {
		t.Run(name, func(t *testing.T) {
			settled(t, config, 3, func(w *world) {
				want := ownership.Denials{"g": {"orders"}, "h": {"orders", "refunds"}}
				survivor := w.loseMajority()
				survivor.stop()
				survivor.offsets, survivor.denials = Private, want
				survivor.start()
				w.runExpecting(time.Minute, 0)

				survivor.denials = ownership.Denials{"h": {"refunds"}}
				w.runExpecting(privateWait, 1)
				if got := survivor.lastOrder.Denied; !reflect.DeepEqual(got, want) {
					w.Errorf("got the denials %v, want %v", got, want)
				}
			})
		})
	}
}

func TestLogSaysOnceWhyTheReplicaIsNoLongerInSync(t *testing.T) {
	for why, suspended := range map[string]bool{"suspended": true, "nor the lease": false} {
		var log strings.Builder
		tracker := syncTracker{
			logger:       slog.New(slog.NewTextHandler(&log, nil)),
			inSync:       true,
			wasSuspended: func() bool { return suspended },
		}
		tracker.endIfUncertain()
		tracker.endIfUncertain()
		if got := log.String(); !strings.Contains(got, why) || strings.Count(got, "\n") != 1 {
			t.Errorf("got the log %q, want one line with %q", got, why)
		}
	}
}
