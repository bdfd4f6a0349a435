package observe

import (
	"context"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/twmb/franz-go/pkg/kadm"
)

const (
	second = time.Second
	minute = time.Minute
	hour   = time.Hour
)

var defaults = Options{Limit: DefaultLimit, Progress: func(time.Duration) {}, Messages: io.Discard}

// checkExplained checks the diagnosis of a world, and how long it takes.
func checkExplained(t *testing.T, w world, want string, limit time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		r, err := explain(t.Context(), w.start(), "g", defaults)
		if err != nil {
			t.Fatal(err)
		}

		var out strings.Builder
		admin.WriteVerdict(&out, r)
		if !regexp.MustCompile("^g: .*(?s)"+want).MatchString(out.String()) || time.Since(began) > limit {
			t.Errorf("at the age of %v, want %q within %v, got after %v:\n%s",
				w.age, want, limit, time.Since(began), &out)
		}
	})
}

func TestExplainTellsTroublesApart(t *testing.T) {
	for name, c := range map[string]struct {
		world
		withHistory, watched string
	}{
		"healthy":       {world{}, "is healthy.*every 5 seconds", "is healthy"},
		"every 90 s":    {world{commitEvery: 90 * second}, "is healthy.*every 90 seconds", "is healthy"},
		"assign":        {world{assigns: true}, `is healthy.*assign\(\)`, "is healthy|no members.*lag of 0"},
		"slow":          {world{slowdown: 2}, "too slow", "too slow"},
		"hung":          {world{stuckAt: 57 * minute}, "is stalled.*for [34] minutes", "has not advanced"},
		"hung long ago": {world{stuckAt: 5 * minute}, "is stalled.*for 5[56] minutes", "has not advanced"},

		"beyond history": {
			world{stuckAt: 5 * minute, keeps: 15 * minute}, "has not advanced.*at least 15 min", "has not advanced",
		},
		"crash loop":     {world{stuckAt: 57 * minute, restarts: 14 * second}, "been replaced", "been replaced"},
		"stopped":        {world{leavesAt: 57 * minute}, "not consuming.*1. start", "not consuming"},
		"stopped assign": {world{assigns: true, stuckAt: 57 * minute}, `not consuming.*assign\(\)`, "not consuming"},
		"hung, and left": {
			world{stuckAt: 50 * minute, leavesAt: 55 * minute}, "not consuming.*max.poll", "not consuming",
		},
	} {
		t.Run(name, func(t *testing.T) {
			// The command may start at any point between two commits or crashes.
			for c.age = hour + second; c.age < hour+90*second && !t.Failed(); c.age += 7 * second {
				c.hidden = false
				checkExplained(t, c.world, c.withHistory, 0)
				c.hidden = true
				checkExplained(t, c.world, c.watched, DefaultLimit)
			}
		})
	}
}

func TestExplainWatchesIfTheHistoryIsShort(t *testing.T) {
	checkExplained(t, world{age: hour, stuckAt: minute, keeps: 30 * second}, "has not advanced.*Watched", 80*second)
	checkExplained(t, world{age: hour + 80*second, commitEvery: 90 * second, keeps: 85 * second}, "is healthy", minute)
}

func TestExplainCorrectsForClocks(t *testing.T) {
	for _, skew := range []time.Duration{-10 * minute, 10 * minute} {
		for _, producers := range []time.Duration{0, skew} {
			w := world{age: hour + 2*second, brokersAhead: skew, producersAhead: producers}
			checkExplained(t, w, "is healthy.*clock differs", second)
			w.stuckAt = 57 * minute
			checkExplained(t, w, "is stalled.*for 3 minutes", second)
		}
	}
}

func TestInterruptedWatchReturnsWhatIsKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 25*second)
		defer cancel()
		r, err := explain(ctx, world{age: hour, stuckAt: minute, hidden: true}.start(), "g", defaults)
		if err != nil || r.Observation.Watched != 20 || !strings.Contains(r.Verdict, report.NotKnown) {
			t.Errorf("got %+v, %v", r, err)
		}
	})
}

func TestListNeverBlamesRareCommits(t *testing.T) {
	for age := hour; age < hour+90*second; age += 3 * second {
		synctest.Test(t, func(t *testing.T) {
			w := world{age: age, commitEvery: 90 * second}.start()
			results, _, err := list(t.Context(), w, kadm.ListedGroups{"g": {}}, defaults)
			if err != nil {
				t.Fatal(err)
			}
			if r := results[0]; r.Status != "moving" || r.Activity.Blocked != nil {
				t.Errorf("at the age of %v: %q: %s", age, r.Status, r.Summary)
			}
		})
	}
}

func TestListScansManyGroupsLessOften(t *testing.T) {
	listed := kadm.ListedGroups{}
	for i := range manyGroups + 1 {
		listed[fmt.Sprint(i)] = kadm.ListedGroup{}
	}
	for want, w := range map[string]world{
		"moving": {commitEvery: 90 * second}, "behind": {slowdown: 2}, "uncommitted": {stuckAt: minute},
		"unread": {leavesAt: minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			w.age = hour + 62*second
			cluster := w.start()
			results, _, err := list(t.Context(), cluster, listed, defaults)
			if err != nil {
				t.Fatal(err)
			}
			if got := results[0].Status; got != want || cluster.ends != 5 {
				t.Errorf("got %q after %d lookups, want %q after 5", got, cluster.ends, want)
			}
		})
	}
}

func TestExplainIsNotMisledByTheHistory(t *testing.T) {
	checkExplained(t, world{age: hour, stuckAt: 50 * minute, hasFuture: true}, "has not advanced.*future", DefaultLimit)
	checkExplained(t, world{age: hour + 88*second, commitEvery: 90 * second, keeps: 125 * second}, "is healthy", 0)

	scaledToZero := world{age: hour, stuckAt: 35 * minute, restarts: 14 * second, leavesAt: 40 * minute}
	checkExplained(t, scaledToZero, "not consuming.*start the group's consumers", 0)
}

func TestWatchKeepsItsResultIfTheLastReadFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := world{age: hour, stuckAt: minute, failsAt: hour + 115*second}.start()
		results, observation, err := list(t.Context(), w, kadm.ListedGroups{"g": {}}, defaults)
		if err != nil || results[0].Status != "uncommitted" || observation.Failure == "" {
			t.Errorf("got %+v, %+v, %v", results, observation, err)
		}
	})
}

func TestListDoesNotReadAbandonedBacklogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := world{age: hour, leavesAt: minute}.start()
		_, _, err := list(t.Context(), w, kadm.ListedGroups{"g": {}, "h": {}}, defaults)
		if err != nil || w.fetches > 0 {
			t.Errorf("got %d fetches, %v", w.fetches, err)
		}
	})
}

func TestListFindsACrashLoopBeforeTheFirstCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := world{age: hour, stuckAt: second, restarts: 14 * second}.start()
		results, _, err := list(t.Context(), w, kadm.ListedGroups{"g": {}}, defaults)
		if err != nil {
			t.Fatal(err)
		}
		if results[0].Status != "crashing" {
			t.Errorf("got %q, with %+v", results[0].Status, results[0].Activity)
		}
	})
}

func TestAdvisedCommandsNameTheAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		options := defaults
		options.Address.Client = []string{"--bootstrap", "kafka:9092"}
		r, err := explain(t.Context(), world{age: hour, stuckAt: 5 * minute}.start(), "g", options)
		if err != nil {
			t.Fatal(err)
		}

		steps := strings.Join(r.NextSteps, "\n")
		for _, name := range []string{"peek", "seek"} {
			if want := "groups " + name + " --bootstrap kafka:9092 --topic"; !strings.Contains(steps, want) {
				t.Errorf("want %q in:\n%s", want, steps)
			}
		}
	})
}

func TestCompactionDoesNotMakeRareCommitsAStall(t *testing.T) {
	w := world{commitEvery: 150 * second, compacted: true}
	for w.keeps = 40 * second; w.keeps < 6*minute; w.keeps += 17 * second {
		for w.age = hour + second; w.age < hour+w.commitEvery && !t.Failed(); w.age += 13 * second {
			checkExplained(t, w, "is healthy", DefaultLimit)
		}
	}

	// The surviving commit and the next one show the usual wait, so no watch is needed.
	w.age = hour + 140*second
	w.keeps = 160 * second
	checkExplained(t, w, "is healthy", 0)
}

func TestStallThatMayPredateTheHistorySaysAtLeast(t *testing.T) {
	w := world{age: hour, stuckAt: 47 * minute, keeps: 130 * second, compacted: true, repeats: true}
	checkExplained(t, w, "is stalled.*for at least 2 minutes.*written 1[23] minutes ago", 0)
	w.keeps = 10 * second
	checkExplained(t, w, "is stalled.*for at least.*Watched", DefaultLimit)
	w.keeps = 14 * minute
	checkExplained(t, w, "is stalled.*waiting for 1[23] minutes", 0)
}

func TestExplainWatchesIfMembersDoNotDecode(t *testing.T) {
	w := world{age: hour, stuckAt: 57 * minute, restarts: 14 * second, undecodable: true}
	checkExplained(t, w, "been replaced.*unknown format.*Watched", DefaultLimit)
}
