//go:build e2e

package twin

import (
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// settle waits until the application reads normally, and starts the next episode.
func (s *side) settle() {
	s.stopping.Wait()
	from := s.source.end()
	s.await(func() error { return s.verifyReading(from) })
	if s.stuck == nil { // until its first commit is in Kafka, a lost group starts at the end on either side
		admin := rig.NewAdmin(s.t, s.broker)
		wait.For(s.t, "a commit in Kafka", func() bool {
			offsets, _ := admin.FetchOffsets(rig.Context(s.t), s.name)
			return len(offsets[s.source.topic]) > 0
		})
	}

	migrations := len(s.logged("handing it over|adopting|migration started|group migrated"))
	s.note(func(j *journal) {
		ended := j.episode()
		ended.to = time.Now()
		_, hung := j.hindered(ended.span, "freeze")
		_, busy := j.hindered(ended.span, "hang", "slow")
		ended.hadHungMember = len(hung) > 0
		ended.hadBusyMember = len(busy) > 0
		ended.migrated = migrations > s.migrations

		if len(j.episodes) == 1 {
			for _, r := range j.reads {
				s.resetTarget = max(s.resetTarget, r.Offset-2)
			}
		}
		j.episodes = append(j.episodes, episode{span: span{from: ended.to}, kind: s.kind})
	})
	s.migrations = migrations
}

// verifyReading returns an error unless every partition and every pod has had three records from an offset on. It
// leaves out what is paused or hangs for good.
func (s *side) verifyReading(from int64) error {
	byPartition, byApp := map[int]int{}, map[*lab.Process]int{}
	var paused, hung []int
	var hungApps []*lab.Process
	s.note(func(j *journal) {
		paused = j.paused()
		hung, hungApps = j.hindered(span{from: time.Now()}, "freeze")
		for _, r := range j.reads {
			if r.Offset >= from {
				byPartition[r.Partition]++
				byApp[r.by]++
			}
		}
	})

	for p := range partitions {
		isExcused := slices.Contains(paused, p) || slices.Contains(hung, p)
		if byPartition[p] < 3 && !isExcused {
			return fmt.Errorf("partition %d is not read", p)
		}
	}
	for n, p := range s.current {
		app := p.process()
		// Any pod may have been assigned only paused partitions.
		isExcused := app == nil || len(paused) > 0 || slices.Contains(hungApps, app)
		if byApp[app] < 3 && !isExcused {
			return fmt.Errorf("pod %d is idle", n)
		}
	}
	return nil
}

// noteStep records what a step that is about to run means for the episode.
func (s *side) noteStep(next step) {
	var losesMajority, losesAll bool
	if next.verb == "lose" || next.verb == "vanish" {
		losesMajority, losesAll = s.effectOfLosing(next.numbers)
	}
	s.note(func(j *journal) {
		e := j.episode()
		e.verbs = append(e.verbs, next.verb)
		e.lostMajority = e.lostMajority || losesMajority
		e.lostAllPods = e.lostAllPods || losesAll
	})
}

// effectOfLosing reports whether the loss of some pods leaves no majority of the voters, and whether it leaves no sidecar.
func (s *side) effectOfLosing(numbers []int) (losesMajority, losesAll bool) {
	var voters, survivors, survivingVoters int
	for n, p := range s.current {
		if !p.hasSidecar() {
			continue
		}
		survives := !slices.Contains(numbers, n)
		if survives {
			survivors++
		}
		view, err := p.sidecar.Members()
		if err != nil {
			continue
		}
		known := slices.DeleteFunc(view.Members, func(m lab.Member) bool { return m.Role != "voter" || m.State == "left" })
		voters = max(voters, len(known))
		if survives && slices.ContainsFunc(known, func(m lab.Member) bool { return m.Self }) {
			survivingVoters++
		}
	}
	return voters > 0 && 2*survivingVoters <= voters, survivors == 0
}
