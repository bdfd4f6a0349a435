package group

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
)

// The partitions of the model. No command names the last topic.
var pausable = []Partition{{"a", 0}, {"a", 1}, {"a", 2}, {"b", 0}, {"b", 1}, {"c", 0}}

// modelPause is a pause as a plain set of partitions.
type modelPause struct {
	ref        PauseRef
	author     Author
	until      time.Time
	partitions map[Partition]bool
}

// operators run random commands on a group's pauses, and on a model of them.
type operators struct {
	t      *testing.T
	random *rand.Rand
	now    time.Time
	story  []string

	control Control
	model   []modelPause
	// planned has resumes whose plan has been shown, and that have yet to be executed.
	planned []*Command
}

func (o *operators) someTargets() (targets []Target) {
	for range 1 + o.random.IntN(2) {
		p := pausable[o.random.IntN(len(pausable)-1)]
		p = []Partition{p, p, parentOf(p), wholeGroup}[o.random.IntN(4)]
		targets = append(targets, Target{Topic: p.Topic, Partition: p.Index})
	}
	return targets
}

func partitionsIn(targets, except []Target) map[Partition]bool {
	set := map[Partition]bool{}
	for _, p := range pausable {
		includes := func(t Target) bool {
			return t.Topic == "" || (t.Topic == p.Topic && (t.Partition == AllPartitions || t.Partition == p.Index))
		}
		if slices.ContainsFunc(targets, includes) && !slices.ContainsFunc(except, includes) {
			set[p] = true
		}
	}
	return set
}

func (o *operators) setEntries(entries PauseEntries) {
	o.control = decodeControl(encodeRecord(Control{Entries: entries, Pauses: entries.Rules(o.control.Pauses)}))
}

func (o *operators) run(cmd *Command) {
	o.now = o.now.Add(time.Millisecond)
	o.story = append(o.story, fmt.Sprintf("%v: %s", o.now.Unix(), encodeJSON(cmd)[2:]))
	o.setEntries(o.control.Entries.With(cmd, o.now))

	named := partitionsIn(cmd.Targets, cmd.Except)
	if cmd.Action == PauseAction {
		o.model = append(o.model, modelPause{PauseRef{cmd.NewPauseID(), o.now}, cmd.Author, cmd.Until, named})
		return
	}
	for _, pause := range o.model {
		isNamed := func(ref PauseRef) bool { return ref.ID == pause.ref.ID && ref.Since.Equal(pause.ref.Since) }
		if slices.ContainsFunc(cmd.Ends, isNamed) {
			maps.DeleteFunc(pause.partitions, func(p Partition, _ bool) bool { return named[p] })
		}
	}
}

func (o *operators) newPause() *Command {
	id := fmt.Sprint(len(o.story))
	cmd := &Command{ID: id, Action: PauseAction, Author: Author{User: "user" + id, Reason: id}, Targets: o.someTargets()}
	if o.random.IntN(2) == 0 {
		cmd.Until = o.now.Add(time.Duration(1+o.random.IntN(30)) * time.Second)
	}
	return cmd
}

// planResume returns a resume with the pauses that its plan names.
func (o *operators) planResume(id string, targets []Target) *Command {
	cmd := &Command{Action: ResumeAction, PauseID: id, Targets: targets}
	ends := []PauseRef{}
	for _, e := range o.control.Entries.EndedBy(cmd) {
		ends = append(ends, e.PauseRef)
	}
	cmd.Ends = ends
	return cmd
}

// who lists the pauses of each partition, as the entries have them and as the model does.
func (o *operators) who() (got, want []string) {
	list := func(id string, by Author, until time.Time, partitions map[Partition]bool) (lines []string) {
		for p := range partitions {
			lines = append(lines, fmt.Sprint(p, id, by, until.UnixMilli()))
		}
		return lines
	}
	for _, e := range o.control.Entries {
		got = append(got, list(e.ID, e.Author, e.Until, partitionsIn(e.Targets, e.Except))...)
	}
	for _, m := range o.model {
		want = append(want, list(m.ref.ID, m.author, m.until, m.partitions)...)
	}
	return slices.Compact(slices.Sorted(slices.Values(got))), slices.Compact(slices.Sorted(slices.Values(want)))
}

func (o *operators) step() {
	before, _ := o.who()
	switch o.random.IntN(8) {
	case 0, 1:
		o.run(o.newPause())
	case 2:
		o.planned = append(o.planned, o.planResume("", o.someTargets()))
	case 3, 4:
		if len(o.planned) > 0 {
			o.run(o.planned[0])
			o.planned = o.planned[1:]
		}
	case 5:
		pause := o.newPause()
		o.run(pause)
		o.run(o.planResume(pause.NewPauseID(), []Target{{Partition: AllPartitions}}))
		o.expectRestored(before)
	case 6:
		resume := o.planResume("", o.someTargets())
		ended := o.control.Entries.EndedBy(resume)
		o.run(resume)
		for _, e := range ended {
			o.run(&Command{Action: PauseAction, PauseID: e.ID, Author: e.Author, Until: e.Until, Targets: e.Targets, Except: e.Except})
		}
		o.expectRestored(before)
	default:
		o.now = o.now.Add(time.Duration(o.random.IntN(15)) * time.Second)
		left, _ := o.control.Entries.splitEnded(o.now)
		o.setEntries(left)
		o.model = slices.DeleteFunc(o.model, func(m modelPause) bool { return !m.until.IsZero() && !m.until.After(o.now) })
	}
}

func (o *operators) expectRestored(before []string) {
	if after, _ := o.who(); !slices.Equal(before, after) {
		o.failf("the undo has left %q, want %q", after, before)
	}
}

func (o *operators) failf(format string, args ...any) {
	o.t.Fatalf("%s\nafter\n%s\nwith %s", fmt.Sprintf(format, args...), strings.Join(o.story, "\n"), encodeJSON(o.control)[2:])
}

func (o *operators) check() {
	if got, want := o.who(); !slices.Equal(got, want) {
		o.failf("the pauses are %q, want %q", got, want)
	}

	// If only time passes, the rules alone must come to the same end, in 0.9.0 and after its record is opened again.
	reopened := (&Control{Pauses: o.control.Pauses}).PauseEntries(nil)
	old := o.control.Pauses
	for then := o.now; then.Sub(o.now) < 40*time.Second; then = then.Add(4 * time.Second) {
		old = expireAsIn090(old, then)
		left, _ := reopened.splitEnded(then)
		rules := left.Rules(nil)
		for _, p := range pausable {
			want := slices.ContainsFunc(o.model, func(m modelPause) bool {
				return m.partitions[p] && (m.until.IsZero() || m.until.After(then))
			})
			if old.Has(p) != want || rules.Has(p) != want {
				o.failf("at %d, %v is paused: %v in 0.9.0, %v after it; want %v", then.Unix(), p, old.Has(p), rules.Has(p), want)
			}
		}
	}
}

// expireAsIn090 turns each rule whose time is up into a resume. Each rule replaces the earlier ones that it covers.
func expireAsIn090(all Pauses, now time.Time) (rules Pauses) {
	for _, rule := range all {
		if !rule.Until.IsZero() && !rule.Until.After(now) {
			rule.Resumed = true
		}
		rules = slices.DeleteFunc(rules, func(older Pause) bool { return rule.covers(older.target()) })
		rules = append(rules, rule)
	}
	return rules
}

func TestPauseEndsOnlyByItsLimitOrAResumeThatNamesIt(t *testing.T) {
	t.Parallel()
	for seed := range testseed.Each(t, 1, tier.Size(20, 200, 3000)) {
		o := &operators{t: t, random: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1000, 0).UTC()}
		for range 30 {
			o.step()
			o.check()
		}
	}
}

// In 0.9.0, a later rule overrides an earlier one, also when its time is up.
func TestRulesOf090KeepTheirMeaning(t *testing.T) {
	t.Parallel()
	for seed := range testseed.Each(t, 1, tier.Size(100, 1000, 20_000)) {
		o := &operators{t: t, random: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1000, 0).UTC()}
		for range 6 {
			cmd, isResume := o.newPause(), o.random.IntN(3) == 0
			for _, target := range cmd.Targets {
				rule := Pause{Topic: target.Topic, Partition: target.Partition, Since: o.now, Until: cmd.Until, Resumed: isResume}
				o.control.Pauses = expireAsIn090(append(o.control.Pauses, rule), o.now)
			}
			o.now = o.now.Add(time.Duration(o.random.IntN(2)) * time.Millisecond)
		}

		entries := o.control.PauseEntries(nil)
		for then := o.now; then.Sub(o.now) < 40*time.Second; then = then.Add(time.Second) {
			left, _ := entries.splitEnded(then)
			got, want := left.Rules(nil), expireAsIn090(o.control.Pauses, then)
			for _, p := range pausable {
				if got.Has(p) != want.Has(p) {
					o.failf("at %d, %v is paused: %v; the entries are %+v", then.Unix(), p, got.Has(p), entries)
				}
			}
		}
	}
}

func TestPartitionStaysPausedSinceItsFirstPause(t *testing.T) {
	first := PauseEntry{Since: time.Unix(10, 0), Targets: []Target{{Topic: "a"}}}
	second := PauseEntry{Since: time.Unix(20, 0), Targets: []Target{{Partition: AllPartitions}}}
	rules := PauseEntries{second}.Rules(PauseEntries{first, second}.Rules(nil))
	if !rules.Of(Partition{"a", 0}).Since.Equal(first.Since) || !rules.Of(Partition{"a", 1}).Since.Equal(second.Since) {
		t.Errorf("got %+v, want each partition's own time, before which a consumer has read its records", rules)
	}
}

func TestLargeCopyOfPausesLosesReasonsBeforePartitions(t *testing.T) {
	for count, wantReason := range map[int]int{2: 200, 14: shortReasonBytes, 45: 0} {
		c := &control{}
		for i := range int32(count) {
			cmd := &Command{ID: fmt.Sprint(i), Action: PauseAction, Targets: []Target{{Topic: "orders", Partition: i}}}
			cmd.Reason = strings.Repeat("é", MaxAuthorBytes/2)
			c.Control = c.withEntries(c.Entries.With(cmd, time.Unix(1000, 0)))
		}

		exported := (&State{controls: map[string]*control{"g": c}}).ExportControl("g")
		var copied Control
		if err := json.Unmarshal([]byte(exported), &copied); err != nil || len(exported) > maxExportBytes {
			t.Fatalf("the copy of %d pauses has %d bytes (%v)", count, len(exported), err)
		}
		entries := copied.PauseEntries(nil)
		if len(entries.Rules(nil)) != count || len(entries[0].Reason) != wantReason {
			t.Errorf("got %+v, want %d partitions, and reasons of %d bytes", entries, count, wantReason)
		}
	}
}
