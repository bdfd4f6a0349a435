//go:build e2e

package twin

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/twmb/franz-go/pkg/kadm"
)

// sharedSteps are those for which the sides wait for each other. Kafka alone has nothing like most of the operator's
// commands, so that side just keeps running meanwhile.
var sharedSteps = map[string]func(*twin, step){
	"restart-broker": (*twin).restartBroker,
	"suspend-broker": (*twin).suspendBroker,
	"reset":          (*twin).reset,
	"age":            (*twin).age,
	"diagnose":       (*twin).diagnose,
	"await-probe":    (*twin).awaitProbe,
	"pause":          (*twin).pause,
	"resume":         (*twin).resume,
	"undo":           (*twin).undo,
	"handover":       (*twin).migrate,
	"adopt":          (*twin).migrate,
}

func (w *twin) restartBroker(step) {
	broker := w.kafka.Brokers[0]
	rig.Check(w.t, broker.Signal(syscall.SIGCONT))
	rig.Check(w.t, broker.Signal(syscall.SIGTERM))
	<-broker.Done()
	rig.RestoreBrokers(w.t, w.kafka)
}

func (w *twin) suspendBroker(next step) {
	broker := w.kafka.Brokers[0].Process
	rig.Check(w.t, broker.Signal(syscall.SIGSTOP))
	time.AfterFunc(time.Duration(next.numbers[0])*time.Second, func() { _ = broker.Signal(syscall.SIGCONT) })
}

// reset rewinds both groups at the broker, as soon as it allows that.
func (w *twin) reset(step) {
	time.Sleep(2 * time.Second) // the start of Kafka's tool
	admin := rig.NewAdmin(w.t, w.kafka.Addrs())
	for _, s := range []*side{w.alone, w.sidecars} {
		var offsets kadm.Offsets
		for p := range int32(partitions) {
			offsets.AddOffset(s.source.topic, p, s.resetTarget, -1)
		}
		s.await(func() error { return admin.CommitAllOffsets(w.t.Context(), s.name, offsets) })
		s.note(func(j *journal) { j.rewinds = append(j.rewinds, rewind{time.Now(), s.resetTarget}) })
	}
}

func (w *twin) diagnose(step) {
	s := w.sidecars
	s.await(func() error {
		out, err := s.command("groups", "explain", s.name)
		if err == nil && !strings.Contains(out, "groups pause") {
			return fmt.Errorf("explain does not advise a pause:\n%s", out)
		}
		return err
	})
}

func (w *twin) awaitProbe(next step) {
	p := w.sidecars.current[next.numbers[0]]
	w.sidecars.await(func() error {
		if failures := p.probeFailures.Load(); failures < failureThreshold {
			return fmt.Errorf("the probe of pod %d has failed only %d times in a row", p.number, failures)
		}
		return nil
	})
}

func (w *twin) pause(next step) {
	s := w.sidecars
	p := pause{span: span{from: time.Now()}}
	for _, n := range next.numbers {
		if app := s.current[n].process(); app != nil {
			s.note(func(j *journal) { p.partitions = append(p.partitions, j.partitionsOf(app)...) })
		}
	}
	if len(p.partitions) == 0 {
		return
	}

	if w.isAged() {
		p.partitions = append(p.partitions, quietPartition)
	}
	list := strings.ReplaceAll(strings.Trim(fmt.Sprint(p.partitions), "[]"), " ", ",")
	err := w.execute(append(w.changeCommand("pause"), "--topic", s.source.topic+":"+list)...)
	if err == nil {
		p.silence = &span{from: time.Now()}
		if w.isAged() {
			s.source.wake()
		}
	} else if strings.Contains(err.Error(), "cannot pause") { // after any other error, it may be in force
		return
	}
	s.note(func(j *journal) { j.pauses = append(j.pauses, p) })
}

// changeCommand returns the command pause, resume or undo. An operator who has not waited for the diagnosis of a hung member
// adds the flag that the command suggests.
func (w *twin) changeCommand(verb string) []string {
	args := []string{"groups", verb, w.sidecars.name}
	w.sidecars.note(func(j *journal) {
		if _, hung := j.hindered(span{from: time.Now()}, "freeze"); len(hung) > 0 && !w.has("diagnose") {
			args = append(args, "--release-timeout", "15s")
		}
	})
	return args
}

func (w *twin) resume(step) {
	s := w.sidecars
	var isPaused bool
	s.note(func(j *journal) {
		isPaused = len(j.paused()) > 0
		for _, p := range j.pauses {
			if p.silence != nil && p.silence.to.IsZero() {
				p.silence.to = time.Now()
			}
		}
	})
	if !isPaused || w.execute(w.changeCommand("resume")...) != nil {
		return
	}

	s.note(func(j *journal) {
		for i, p := range j.pauses {
			if p.to.IsZero() {
				j.pauses[i].to = time.Now()
			}
		}
	})
}

func (w *twin) undo(step) {
	s := w.sidecars
	target := time.Now().Format(time.RFC3339)
	firstUnread := s.source.end()
	time.Sleep(10 * time.Second)

	promise := rewind{time.Now(), firstUnread}
	if w.execute(append(w.changeCommand("undo"), "--to", target, "--live")...) == nil {
		s.note(func(j *journal) { j.rewinds = append(j.rewinds, promise) })
	}
}

func (w *twin) migrate(next step) { _ = w.execute(next.verb, w.sidecars.name) }

// execute runs an operator's command, and counts a failure.
func (w *twin) execute(args ...string) error {
	start := time.Now()
	out, err := w.sidecars.command(append(args, "--execute")...)
	w.t.Logf("%s %v took %.0f s:\n%s", start.Format(time.TimeOnly), args, time.Since(start).Seconds(), out)
	if err != nil {
		w.t.Logf("it failed: %.200s", err)
		w.failedCommands++
	}
	return err
}

// command runs a subcommand in the first pod that has a sidecar.
func (s *side) command(args ...string) (string, error) {
	i := slices.IndexFunc(s.current[:], (*pod).hasSidecar)
	if i < 0 {
		return "", errors.New("no sidecar is running")
	}
	return s.runCLI(append(args, "--bootstrap", s.current[i].sidecar.Addr())...)
}

// runCLI runs a subcommand in the version of the side's sidecars, if it has any.
func (s *side) runCLI(args ...string) (string, error) {
	if s.spec == nil {
		return rig.TryCLI(s.t, args...)
	}
	return lab.Run(nil, s.spec.binary, args...)
}
