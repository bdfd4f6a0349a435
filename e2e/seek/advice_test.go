//go:build e2e

package seek

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

const (
	badPartition = 3

	// rebalanceTime covers a rebalance on a busy machine. It is shorter than the release timeout, so a member that
	// stops for no longer has not waited for a removal.
	rebalanceTime = 12 * time.Second
)

// incident is a group of three members, and its operator.
type incident struct {
	*testing.T
	group   *rig.LiveGroup
	sidecar *lab.Sidecar
	worker  rig.Worker
	members [3]*lab.Process

	culprit      int   // the member that has read the bad record
	badOffset    int64 // of that record
	slowestBatch time.Duration
}

func startIncident(t *testing.T, k *lab.Kafka, s *lab.Sidecar, name, worker string) *incident {
	in := &incident{T: t, group: rig.NewLiveGroup(t, k, s.Addr(), name), sidecar: s, worker: rig.AllWorkers()[worker]}
	copy(in.members[:], in.group.Start(t, in.named(0), in.named(1), in.named(2)))

	// Only a member that has been seen to make progress can stall.
	in.group.WaitFlowing(t, 0, 1, 2, 3)
	in.explain("is healthy")
	return in
}

func memberName(member int) string { return fmt.Sprint("member-", member) }

// named returns the worker for a member, whose client id and instance id survive a restart.
func (in *incident) named(member int) rig.Worker {
	w := in.worker
	w.Client = w.WithMode(strings.Replace(w.Mode, "#", memberName(member), 1), "E2E_CLIENT_ID="+memberName(member))
	return w
}

func (in *incident) isEager() bool {
	return in.worker.Mode == "eager" || strings.HasPrefix(in.worker.Mode, "static")
}

func (in *incident) poison(value string) {
	read := in.group.Poison(in.T, badPartition, value)
	in.culprit = read.Worker
	in.badOffset = read.Offset
}

func (in *incident) restartCulprit() {
	in.members[in.culprit].Kill()
	in.members[in.culprit] = in.group.Join(in.T, in.named(in.culprit))
}

// tryExplain returns the commands that 'groups explain' advises, or an error if its diagnosis lacks the given words.
func (in *incident) tryExplain(words string) (commands []string, err error) {
	out, err := rig.TryCLI(in.T, "groups", "explain", in.group.Name, "--admin", in.sidecar.AdminAddr(), "-o", "json")
	if err != nil {
		return nil, err
	}
	var explained report.Explanation
	rig.Check(in.T, json.Unmarshal([]byte(out), &explained))
	steps := strings.Join(explained.NextSteps, "\n")
	diagnosis := explained.Verdict + " " + explained.Evidence + "\n" + steps
	if !strings.Contains(diagnosis, words) {
		return nil, fmt.Errorf("no %q in: %s", words, diagnosis)
	}

	in.Log(diagnosis)
	blanks := strings.NewReplacer("<PARTITION>", fmt.Sprint(badPartition), "<OFFSET>", fmt.Sprint(in.badOffset+1),
		"<FILE>", filepath.Join(in.TempDir(), "bad.json"))
	for _, step := range explained.Steps {
		if step.Command != nil {
			commands = append(commands, blanks.Replace(strings.Join(step.Command.Args[1:], " ")))
		}
	}
	return commands, nil
}

// explain waits until tryExplain succeeds.
func (in *incident) explain(words string) (commands []string) {
	wait.NoError(in.T, func() (err error) {
		time.Sleep(time.Second) // each report asks the broker
		commands, err = in.tryExplain(words)
		return err
	})
	return commands
}

// follow runs a command, and returns its output. Healthy members may stop for a rebalance, which in a classic group also
// waits for their slowest batch. None may wait for the culprit.
func (in *incident) follow(command string) string {
	began := time.Now()
	out, err := rig.TryCLI(in.T, strings.Fields(command)...)
	in.Logf("%s\n%s", command, out)
	rig.Check(in.T, err)

	rebalances := strings.Contains(command, "groups pause") || strings.Contains(command, "groups resume")
	if in.isEager() && rebalances {
		rig.CheckContains(in.T, affected(out), memberName(0), memberName(1), memberName(2))
	}

	limit := rebalanceTime
	if strings.Contains(out, "until the slowest has rejoined") {
		limit += in.slowestBatch
	}
	for member := range in.members {
		if member == in.culprit {
			continue
		}
		stop := in.longestStop(member, began)
		in.Logf("%s stopped for %v", memberName(member), stop)
		if stop > limit {
			in.Errorf("%s stopped for more than %v", memberName(member), limit)
		}
	}
	return out
}

// affected returns the line of a plan that names the members that stop.
func affected(plan string) string { return regexp.MustCompile("This affects .*").FindString(plan) }

// longestStop waits until a member reads again, and returns the longest time since then without a record.
func (in *incident) longestStop(member int, since time.Time) (longest time.Duration) {
	p := in.members[member]
	_, err := p.WaitLine(p.Mark(), func(line string) bool { return strings.HasPrefix(line, "read ") })
	rig.Check(in.T, err)

	last := since
	for _, line := range p.Lines() {
		var micros int64
		_, _ = fmt.Sscanf(line, "read %d", &micros)
		if at := time.UnixMicro(micros); at.After(last) {
			longest = max(longest, at.Sub(last))
			last = at
		}
	}
	return longest.Round(100 * time.Millisecond)
}

// pauseAsAdvised follows the steps for a bad record up to the preview of the skip, and returns the skip.
func (in *incident) pauseAsAdvised(commands []string) (skip string) {
	if len(commands) != 5 {
		in.Fatalf("want a peek, a pause, two seeks and a resume, got %q", commands)
	}
	in.follow(commands[0])

	plan := in.follow(commands[1])
	rig.CheckContains(in.T, affected(plan), memberName(in.culprit))
	stalled := regexp.MustCompile("Stalled: .*").FindString(plan)
	for member := range in.members {
		if strings.Contains(stalled, memberName(member)) != (member == in.culprit) {
			in.Errorf("only %s has stalled, but the plan says %q", memberName(in.culprit), stalled)
		}
	}

	in.follow(commands[2])
	return commands[3]
}

// skipAndResume restarts the culprit and ends the incident. In the end, every record has been read.
func (in *incident) skipAndResume(skip string) {
	in.follow(skip)
	in.restartCulprit()
	rig.WaitExplained(in.T, in.sidecar, in.group.Name, "has 3 members and has been stable")
	in.group.WaitFlowing(in.T, 0, 1, 2)

	commands := in.explain("groups resume")
	in.follow(commands[len(commands)-1])
	in.group.Finish(in.T, in.members[:]...)
}

func (in *incident) probePasses() bool {
	passes, _ := probeConsumers(in.T, in.sidecar)
	return passes
}

func (in *incident) probeAlwaysPasses(attempts int) bool {
	for range attempts {
		if !in.probePasses() {
			return false
		}
	}
	return true
}

// checkProbeKeepsFailing polls the probe until the active sidecar has scanned the group again. The long form lasts as
// long as the kubelet needs to restart a container.
func (in *incident) checkProbeKeepsFailing() {
	wait.For(in.T, "the probe fails", func() bool { return !in.probePasses() })
	seconds := 12
	if rig.Long {
		seconds = 70
	}
	for range seconds {
		time.Sleep(time.Second)

		// The probe also passes if a busy machine makes it time out, but then not three times in a row.
		if in.probeAlwaysPasses(3) {
			in.Fatal("the probe passes, although the consumer still hangs")
		}
	}
}

func (in *incident) hang() {
	in.poison("hang")
	skip := in.pauseAsAdvised(in.explain("groups pause"))
	in.checkProbeKeepsFailing()
	in.skipAndResume(skip)
	if !in.probePasses() {
		in.Error("the probe fails after the restart")
	}
}

// The pause comes while the crashed consumer waits for its next restart, and is still a member.
func (in *incident) crash() {
	in.poison("crash")
	var commands []string
	wait.NoError(in.T, func() (err error) {
		time.Sleep(5 * time.Second) // the kubelet's backoff
		in.restartCulprit()
		rig.ExpectExit(in.T, in.members[in.culprit], 1)
		commands, err = in.tryExplain("groups pause")
		return err
	})
	in.skipAndResume(in.pauseAsAdvised(commands))
}

// Many records take a second, so a batch outlasts the release timeout. The advice has no command that would stop a
// member, and a pause that the operator makes anyway removes none.
func (in *incident) slow() {
	in.slowestBatch = 50 * time.Second // a whole batch of slow records
	in.poison("slow")
	rig.Repeat(in.T, func() {
		for p := range rig.Partitions {
			in.group.Append(in.T, p, 1, "slow")
		}
	})

	// Only a group that is too slow or has a backlog is explained with its rates.
	if commands := in.explain("records a second"); len(commands) > 0 {
		in.Errorf("no command helps a slow group, but the advice has %q", commands)
	}

	args := fmt.Sprintf("%s %s --bootstrap %s --execute", in.group.Name, in.group.Topic(badPartition), in.group.Addr)
	for _, command := range []string{"groups pause ", "groups resume "} {
		out := in.follow(command + args)
		if strings.Contains(out, "Stalled") || strings.Contains(out, "no longer in the group") {
			in.Error("a member that is only slow was treated as hung")
		}
	}
}

// An operator runs the commands that 'groups explain' prints, as soon as it prints them.
func TestFollowingAdviceDoesNoHarm(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	stories := map[string]func(*incident){"hang": (*incident).hang, "crash": (*incident).crash, "slow": (*incident).slow}
	var cases []string
	for _, mode := range []string{"eager", "cooperative", rig.KIP848} {
		worker := "librdkafka-" + mode + "-batch"
		cases = append(cases, "hang-"+worker, "crash-"+worker)
		if rig.Long {
			cases = append(cases, "slow-"+worker, "hang-java-"+mode+"-auto", "hang-franz-go-"+mode+"-auto")
		}
	}
	if rig.Long {
		cases = append(cases, "hang-librdkafka-static-instance-auto", "crash-franz-go-eager-batch")
	}

	k := rig.SharedLiveKafka(t)
	rig.RunEach(t, byName(cases), 10, func(t *testing.T, name, _ string) {
		story, worker, _ := strings.Cut(name, "-")
		stories[story](startIncident(t, k, rig.StartSidecar(t, k), "advice-"+name, worker))
	})
}
