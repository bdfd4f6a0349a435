//go:build e2e

package twin

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

const (
	idleGroups = 10
	oldOffset  = 1 // of the idle groups, and in the retired topic
	// snapshotAge is the number of MiB from which the sidecars take a snapshot and compact their log.
	snapshotAge = 20
)

func (w *twin) retiredTopic() string { return w.alone.source.topic + "-retired" }

// addRetiredTopic gives both groups an offset in a topic that they no longer read.
func (w *twin) addRetiredTopic() {
	topic := rig.CreateTopic(w.t, w.kafka, w.retiredTopic(), 1)
	rig.Produce(w.t, w.kafka.Addrs(), topic, 0, oldOffset)
	rig.SeedOffset(w.t, rig.NewAdmin(w.t, w.kafka.Addrs()), topic, oldOffset, w.alone.name, w.sidecars.name)
}

// age brings the sidecars into the state of an old cluster, and revokes the retired topic's ACLs.
func (w *twin) age(next step) {
	s := w.sidecars
	sidecar := s.current[0].sidecar
	mebibytes := next.numbers[0]

	rig.SeedOffset(w.t, rig.NewAdmin(w.t, sidecar.Addr()), s.source.topic, oldOffset, s.idleGroups()...)
	rig.GrowLog(w.t, sidecar.Addr(), s.name+"-busy", s.source.topic, partitions, mebibytes)
	rig.HideTopic(w.t, w.kafka, w.retiredTopic())

	if mebibytes >= snapshotAge {
		wait.For(w.t, "a compaction", func() bool {
			passes, _ := sidecar.Metric("offset_sidecar_compaction_duration_seconds_count")
			return passes > 0
		})
	}
	time.Sleep(time.Minute) // after which an unused group is released
	wait.For(w.t, "the idle groups to be released", func() bool {
		out, _ := s.command("groups", "describe", s.idleGroups()[idleGroups-1])
		return strings.Contains(out, "\nreleased ")
	})
	s.markUndoPoint()
}

func (s *side) idleGroups() (ids []string) {
	for i := range idleGroups {
		ids = append(ids, fmt.Sprint(s.name, "-idle-", i))
	}
	return ids
}

// addr returns the address of a running sidecar, or else of the broker.
func (s *side) addr() string {
	if i := slices.IndexFunc(s.current[:], (*pod).hasSidecar); i >= 0 {
		return s.current[i].sidecar.Addr()
	}
	return s.broker
}

// checkIdleGroups notes the idle groups that have lost their offset.
func (s *side) checkIdleGroups() {
	admin := rig.NewAdmin(s.t, s.addr())
	for _, id := range s.idleGroups() {
		if err := rig.VerifyOffset(s.t, admin, id, s.source.topic, oldOffset); err != nil {
			s.forgotten = append(s.forgotten, fmt.Sprintf("the offset of %s (%v)", id, err))
		}
	}
}

// undoPoint is a time that undo has been able to reach, with the offset that it found for each partition.
type undoPoint struct {
	at      string
	offsets map[string]string
}

var planRow = regexp.MustCompile(`(?m)^\s*\S+ +(\S+) +(\d+) +\S+ +(\d+)\b`)

// planUndo returns the offsets to which undo would set the source's partitions, and the command's output.
func (s *side) planUndo(at, history string) (offsets map[string]string, out string) {
	// The plan is printed also if the group would first have to be stopped.
	out, err := s.runCLI("groups", "undo", s.name, "--to", at, "--source", history, "--bootstrap", s.addr())
	if err != nil {
		out = err.Error()
	}

	offsets = map[string]string{}
	for _, row := range planRow.FindAllStringSubmatch(out, -1) {
		if row[1] == s.source.topic && row[2] != fmt.Sprint(quietPartition) {
			offsets[row[2]] = row[3]
		}
	}
	return offsets, out
}

// markUndoPoint finds a time for which the sidecars' history has every busy partition.
func (s *side) markUndoPoint() {
	wait.NoError(s.t, func() error {
		at := time.Now().Add(-10 * time.Second).Format(time.RFC3339)
		offsets, out := s.planUndo(at, "sidecars")
		if len(offsets) < partitions {
			return fmt.Errorf("undo does not reach %s:\n%s", at, out)
		}
		s.undoPoint = undoPoint{at, offsets}
		return nil
	})
}

// checkUndoPoint notes if undo no longer reaches the marked time. The sidecars' own history must be unchanged, unless
// the story has taken their disks. Kafka's then has to do.
func (s *side) checkUndoPoint() {
	mayHaveLostDisks := !s.hasSidecars()
	s.note(func(j *journal) {
		for _, e := range j.episodes[1:] {
			mayHaveLostDisks = mayHaveLostDisks || e.startedFirstSidecar || e.lostMajority
		}
	})

	point := s.undoPoint
	offsets, out := s.planUndo(point.at, "auto")
	isReached := len(offsets) == partitions
	if isReached && !mayHaveLostDisks {
		offsets, out = s.planUndo(point.at, "sidecars")
		isReached = maps.Equal(offsets, point.offsets)
	}
	if !isReached {
		s.t.Logf("undo had the offsets %v for %s, and now prints:\n%s", point.offsets, point.at, out)
		s.forgotten = append(s.forgotten, "a time that undo could reach")
	}
}
