//go:build e2e

package backfill

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestOtherGroupGetsNothing(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	s.expectExact(s.start(s.app("two-groups")), "other group has 0", s.name+"-other", "which gets no records")

	groups, err := s.admin().ListGroups(rig.Context(t))
	rig.Check(t, err)
	for name := range groups {
		// Other tests share the broker, and name their sidecar clusters like this.
		isOtherTests := strings.HasPrefix(name, settings.InternalGroupPrefix+"test-")
		if name == s.name || name == s.name+"-other" || (strings.HasPrefix(name, settings.InternalGroupPrefix) && !isOtherTests) {
			t.Errorf("the worker has created group %s in Kafka", name)
		}
	}
}

func TestTransactionsFailWithoutFencingProduction(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	production := s.producer(kgo.TransactionalID(s.name))
	rig.Check(t, production.BeginTransaction())
	s.send(production, 0, values(1))

	s.expect(s.start(s.app("transactions")), 1, "uses transactions")
	rig.Check(t, production.EndTransaction(rig.Context(t), kgo.TryCommit))
}

func TestApplicationThatSeeksFails(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	s.expect(s.start(s.app("seeks-to-end")), 1, "skipped from offset 20 to 300")
	s.expect(s.start(s.app("seeks-to-start")), 1, "at offset 0, but its range starts at 20")

	s.addRange(0, 120, 300)
	s.expect(s.start(s.app("jumps-to-end")), 1, "it seeks by itself")
}

func TestApplicationThatNeverConnectsIsStartedOnce(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	p := s.start(exec.Command("sh", "-c", "echo started; sleep 600"), "--workers", "4", "--join-timeout", "3s")
	s.expect(p, 1, "did not join group", "joined production")
	if starts := strings.Count(strings.Join(p.Lines(), "\n"), "] started"); starts != 1 {
		t.Errorf("the application was started %d times", starts)
	}
}

func TestBadRecordFailsOnlyItsOwnPart(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.produce(0, slices.Concat(values(30), []string{"crash"}, values(69)))
	s.addRange(0, 0, 100)
	first := s.start(s.app("plain"), "--parts", "2", "--retries", "1")
	s.expect(first, 1, "retry 1 of 1", "Part 1 is done", "Not done: 1 of 2 parts")

	// Both remaining ranges are in the batch of the bad record.
	s.ranges = nil
	s.addRange(0, 0, 30)
	s.addRange(0, 31, 100)
	second := s.start(s.app("plain"), "--workers", "2")
	s.expect(second, 0, "Done: 49 offsets")
	s.checkNoneMissing(first, second)
}

// librdkafka commits a record in the background while the application is still working on it.
func TestApplicationThatHangsOnTheLastRecordFails(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.produce(0, append(values(9), "hang"))
	s.addRange(0, 0, 10)
	s.expect(s.start(s.app("plain"), "--retries", "0", "--stall-timeout", "20s"), 1, "has not revoked")
}

func TestUnusualCommitsFinish(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	s.expect(s.start(s.app("commits-by-count"), "--retries", "0", "--stall-timeout", "15s"), 1, "--read-past-stop")

	habits := map[string][]string{"commits-own-offset": {"--accept-last-offset"}, "commits-by-count": {"--read-past-stop"}}
	rig.RunEach(t, habits, 2, func(t *testing.T, habit string, flags []string) {
		own := s.forSubtest(t)
		p := own.start(own.app(habit), flags...)
		own.expect(p, 0)
		own.checkNoneMissing(p)
	})
}
