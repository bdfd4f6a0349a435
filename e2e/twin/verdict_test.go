//go:build e2e

package twin

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// margin is how much longer than on Kafka alone a stall may be.
const margin = 10 * time.Second

// acceptedDifferences are the episodes that may stall longer. docs/performance.md shows the same list.
var acceptedDifferences = []struct {
	name    string
	margin  time.Duration
	applies func(episode) bool
}{
	{"You run `handover` or `adopt`", 15 * time.Second, func(e episode) bool { return e.has("handover", "adopt") }},
	{"The first sidecar starts", 15 * time.Second, func(e episode) bool { return e.startedFirstSidecar }},
	{"A rollout removes the sidecars from static members", 15 * time.Second, func(e episode) bool {
		return strings.HasPrefix(e.kind, "static") && e.has("roll") && e.migrated
	}},
	{"A sidecar is down for 10 s", 20 * time.Second, func(e episode) bool { return e.has("crash-sidecar") }},
	{"A majority of the voters is lost", 25 * time.Second, func(e episode) bool { return e.lostMajority }},
	{"A KIP-848 member dies in a migration, or hangs in an automatic one", 25 * time.Second, func(e episode) bool {
		memberFailed := e.hadHungMember || e.hadBusyMember || e.has("lose", "crash")
		return e.kind == "kip848" && memberFailed && e.migrated
	}},
	{"You pause or rewind beside a hung member", 25 * time.Second, func(e episode) bool {
		return e.hadHungMember && e.has("pause", "resume", "undo")
	}},
	{"A pause, rewind or migration meets a 40 s batch", 50 * time.Second, func(e episode) bool {
		// A KIP-848 group postpones a handover that nobody has asked for.
		migrationWaits := e.migrated && e.kind != "kip848"
		return e.hadBusyMember && (migrationWaits || e.has("pause", "resume", "undo", "handover", "adopt"))
	}},
	{"A static member stops while the group migrates", 55 * time.Second, func(e episode) bool {
		return e.kind == "static" && e.has("stop", "lose", "crash") && e.migrated
	}},
	{"All pods are lost, and one returns with its disk", 55 * time.Second, func(e episode) bool {
		return e.lostAllPods && e.has("return")
	}},
	{"You run `handover` or `adopt` beside a hung member", 300 * time.Second, func(e episode) bool {
		return e.hadHungMember && e.has("handover", "adopt")
	}},
}

// marginOf returns the margin of a stall, which depends only on what happened in its own episodes.
func (o outcome) marginOf(s stall) time.Duration {
	longest := margin
	for _, i := range s.episodes {
		for _, d := range acceptedDifferences {
			if d.applies(o.episodes[i]) {
				longest = max(longest, d.margin)
			}
		}
	}
	return longest
}

// compare returns the ways in which the side with sidecars was worse off.
func (s story) compare(kafka, sidecars outcome) (problems []string) {
	failIf := func(failed bool, format string, args ...any) {
		if failed {
			problems = append(problems, fmt.Sprintf(format, args...))
		}
	}
	compareStalls := func(what string, alone, with stalls) {
		var worst stall
		var excess time.Duration
		for _, s := range with {
			longer := s.length() - alone.longest(s.episodes...)
			if longer > sidecars.marginOf(s) && longer > excess {
				worst = s
				excess = longer
			}
		}
		failIf(excess > 0, "%s %.1f s longer, from %s", what, excess.Seconds(), worst.from.Format(time.TimeOnly))
	}

	const heartbeat = 5 // seconds, or records; for that long, a member may not know that it has lost a partition
	failIf(sidecars.stuck != nil, "it does not settle: %v", sidecars.stuck)
	failIf(sidecars.skipped > 0, "it skips %d records", sidecars.skipped)
	failIf(sidecars.notRewound > 0, "a rewind misses %d records", sidecars.notRewound)
	failIf(len(sidecars.forgotten) > 0, "it forgets %s", strings.Join(sidecars.forgotten, " and "))
	failIf(sidecars.readInPause > 0, "it reads %d records of paused partitions", sidecars.readInPause)
	failIf(sidecars.repeated > 0 && s.kind == "transactional", "its transactions repeat %d records", sidecars.repeated)
	failIf(sidecars.shared > kafka.shared+heartbeat, "a partition has two readers for %d s", sidecars.shared)
	failIf(len(sidecars.fatal) > 0 && len(kafka.fatal) == 0, "it has fatal errors: %v", sidecars.fatal)
	failIf(len(sidecars.restarted) > 0, "the probe would restart healthy consumers: %v", sidecars.restarted)
	compareStalls("a record waits", kafka.delays, sidecars.delays)
	compareStalls("a healthy member's partition stops", kafka.healthyDelays, sidecars.healthyDelays)
	compareStalls("all pods stop", kafka.standstills, sidecars.standstills)
	return problems
}

func second(n int64) time.Time { return time.Unix(n, 0) }

// madeUpOutcome is that of three partitions in two episodes of 100 s. The member of partition 0 hangs through most of
// the second episode. Partition 1 is not read during stop.
func madeUpOutcome(stop span, change func(*journal)) outcome {
	hang := span{second(105), second(195)}
	j := &journal{
		episodes:   []episode{{span: span{second(0), second(100)}}, {span: span{from: second(100)}}},
		hindrances: []hindrance{{span: hang, verb: "freeze", partitions: []int{0}}},
	}
	copies := output{}
	for partition, unread := range []span{hang, stop, {from: second(200)}} {
		copies[partition] = map[int64][]time.Time{}
		for offset := range int64(200) {
			r := read{Position: rig.Position{Partition: partition, Offset: offset}, written: second(offset), at: second(offset)}
			if unread.contains(r.written) {
				r.at = unread.to
			}
			j.reads = append(j.reads, r)
			copies[partition][offset] = []time.Time{r.at}
		}
	}
	change(j)
	return j.outcome(copies)
}

func TestVerdict(t *testing.T) {
	never, stop := span{from: second(200)}, span{second(120), second(140)}
	nothing := func(*journal) {}
	paused := func(j *journal) {
		j.pauses = []pause{{span: stop, partitions: []int{1}, silence: &span{second(121), second(139)}}}
	}
	const stops = "a healthy member's partition stops 20.0 s longer"
	for name, test := range map[string]struct {
		stop   span
		change func(*journal)
		want   string
	}{
		"no difference":            {never, nothing, ""},
		"a stop beside a hang":     {stop, nothing, stops},
		"a lost pod":               {stop, func(j *journal) { j.episodes[1].verbs = []string{"lose"} }, stops},
		"a lost majority":          {stop, func(j *journal) { j.episodes[1].lostMajority = true }, ""},
		"an earlier lost majority": {stop, func(j *journal) { j.episodes[0].lostMajority = true }, stops},
		"a pause":                  {stop, paused, ""},
		"an ignored pause":         {never, paused, "it reads 19 records of paused partitions"},
		"a lost rewind":            {never, func(j *journal) { j.rewinds = []rewind{{second(50), 41}} }, "a rewind misses 30 records"},
	} {
		problems := story{}.compare(madeUpOutcome(never, nothing), madeUpOutcome(test.stop, test.change))
		if got, _, _ := strings.Cut(strings.Join(problems, "; "), ", from"); got != test.want {
			t.Errorf("%s: got %q, want %q", name, problems, test.want)
		}
	}
}
