package incidents

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
)

// A release is a client id. The sidecars here have no revision.

const (
	ruleRelease      = "a release's range has every record that only it has processed"
	ruleReleaseExact = "a release's range has no records of others"
	ruleReleaseKnown = "the sidecars know the releases of a group that they have coordinated"
	ruleReleaseUndo  = "the undo of a release never moves forward"
)

var (
	canary    = event{"a canary starts", (*world).startCanary}
	swap      = event{"a consumer is replaced by another release", (*world).swapRelease}
	crashLoop = event{"a release crashes again and again", (*world).crashAgainAndAgain}

	releaseEvents = []event{canary, swap, swap, swap, crashLoop}
)

// The same operators work on a group while releases come and go.
func TestReleases(t *testing.T) {
	undoRelease := (*operator).undoRelease
	playSeeds(t, []theme{
		{hasReleases: true, actions: []action{look}},
		{hasReleases: true, actions: []action{skip}},
		{hasReleases: true, actions: []action{skip, stop}, favours: func(k kind) bool { return k.work != inLoop }},
		{hasReleases: true, actions: []action{undoRelease, undoRelease, rewind, skip}},
	}, tier.Size(1, 8, 200))
}

func (w *world) playReleases() {
	for range 1 + w.random.IntN(4) {
		w.play(oneOf(w.random, releaseEvents...))
		w.sleepUpTo(time.Minute)
		if w.random.IntN(4) == 0 {
			w.play(drawEvent(w))
		}
	}
}

func (a *application) releases() []string {
	return []string{a.clientID, a.clientID + "-v2", a.clientID + "-v3"}
}

func (w *world) startCanary() {
	app := w.apps[0]
	app.startRelease(w.anyPod(), oneOf(w.random, app.releases()[1:]...))
}

func (w *world) swapRelease() {
	app := w.apps[0]
	old := oneOf(w.random, app.replicas...)
	if w.random.IntN(3) == 0 {
		app.killReplica(old)
	} else {
		app.stopReplicas(old)
	}
	w.sleepUpTo(30 * time.Second)
	app.startRelease(old.pod, oneOf(w.random, app.releases()...))
}

func (w *world) crashAgainAndAgain() {
	app := w.apps[0]
	pod, release := w.anyPod(), oneOf(w.random, app.releases()[1:]...)
	for range 1 + w.random.IntN(12) {
		r := app.startRelease(pod, release)
		w.sleepUpTo(15 * time.Second)
		if w.random.IntN(4) == 0 {
			app.killReplica(r)
		} else {
			app.stopReplicas(r)
		}
		w.sleepUpTo(10 * time.Second)
	}
}

func (o *operator) undoRelease() {
	release := oneOf(o.random, o.app.releases()...)
	r := o.moveOffsets("groups", "undo", o.app.group, "--release", release, "--live", "--execute")
	for _, row := range r.Offsets {
		if row.To > row.From && row.State != "failed" {
			o.w.fail(ruleReleaseUndo, "partition %d was moved from %d to %d", row.Partition, row.From, row.To)
		}
	}
}

// checkReleases replaces all releases by a new one, which reads what they have left uncommitted. Then it checks their ranges.
func (o *operator) checkReleases() {
	a := o.app
	a.stopReplicas(a.replicas...)
	a.startRelease(o.w.anyPod(), a.clientID+"-v9")
	time.Sleep(sessionTimeout + 5*time.Minute)

	for _, release := range a.releases() {
		if a.keepsOwnOffsets || !a.hasProcessedAny(release) {
			continue
		}
		r := o.run("groups", "range", a.group, "--release", release)
		o.w.tell("%s: range --release %s: exit %d", o.name, release, r.code)

		// No sidecar can tell whose Fetch requests those with another client id are, or with a shared one.
		hidesBeginning := (a.fetchesAsOther || a.w.hasNamesake(a)) && strings.Contains(r.text, "where the release began")
		if r.code == 0 {
			file, _ := rangefile.Parse("stdout", []byte(r.stdout)) // an empty one is refused
			a.checkReleaseRange(release, file)
		} else if a.hasEverCommitted() && !hidesBeginning && !o.w.hasPlayed(migration, retention, diskLoss, majorityLoss) {
			o.w.fail(ruleReleaseKnown, "the range of %s has exited with %d:\n%s", release, r.code, r.text)
		}
	}
}

func (w *world) hasPlayed(events ...event) bool {
	return slices.ContainsFunc(events, func(e event) bool { return slices.Contains(w.played, e.name) })
}

func (a *application) hasProcessedAny(release string) (has bool) {
	for p := range a.topic.partitions {
		a.with(p, func(l *partitionLedger) {
			has = has || slices.ContainsFunc(l.processed, func(r processing) bool { return r.release == release })
		})
	}
	return has
}

func (a *application) hasEverCommitted() (has bool) {
	for p := range a.topic.partitions {
		a.with(p, func(l *partitionLedger) { has = has || len(l.commits) > 0 })
	}
	return has
}

func (a *application) checkReleaseRange(release string, file rangefile.File) {
	for p := range a.topic.partitions {
		start, end := a.topic.start(p), a.topic.end(p)
		a.with(p, func(l *partitionLedger) {
			byIt, byOthers := make([]bool, end), make([]bool, end)
			for _, r := range l.processed {
				byIt[r.offset] = byIt[r.offset] || r.release == release
				byOthers[r.offset] = byOthers[r.offset] || r.release != release
			}

			mustBeExact := a.commitsExactly() && l.hasPlainPast(release) && !a.w.hasPlayed(crashLoop)
			for offset := start; offset < end; offset++ {
				where := func() string {
					return fmt.Sprintf("record %d of partition %d; the file has %v", offset, p, file.Ranges)
				}
				switch isInFile := has(file, p, offset); {
				case byIt[offset] && !byOthers[offset] && !isInFile:
					a.w.fail(ruleRelease, "only %s has processed %s", release, where())
				case isInFile && !byIt[offset] && mustBeExact:
					a.w.fail(ruleReleaseExact, "%s has not processed %s", release, where())
				}
			}
		})
	}
}

// commitsExactly reports whether the application commits only its progress in the partitions that it has.
func (k kind) commitsExactly() bool {
	return k.commits == positions || k.commits == changes || k.commits == afterBatch && k.rebalancesInPoll
}

// hasPlainPast reports whether the partition had an offset before a release got it, and only its consumers have moved that.
func (l *partitionLedger) hasPlainPast(release string) bool {
	i := slices.IndexFunc(l.tenures, func(t tenure) bool { return t.release == release })
	hadOffset := i >= 0 && len(l.commits) > 0 && l.commits[0].acknowledged.Before(l.tenures[i].from)
	return hadOffset && len(l.moves) == 0 && len(l.resets) == 0
}
