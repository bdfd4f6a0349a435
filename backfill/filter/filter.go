package filter

import (
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// PauseAll is the rule that pauses a whole group.
var PauseAll = group.Pause{Partition: group.AllPartitions}

// Filter implements proxy.Filter, and serializes all access to the rules.
type Filter struct {
	// Prepared is closed once Groups is set, and the part's group has its offsets and pauses. Clients wait for it.
	Prepared chan struct{}
	Groups   *coordinator.Coordinator

	mu      sync.Mutex
	machine *part.Machine
}

// New returns a Filter that takes over machine.
func New(machine *part.Machine) *Filter {
	return &Filter{Prepared: make(chan struct{}), machine: machine}
}

// With calls use while no request can reach the rules.
func (f *Filter) With(use func(*part.Machine)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	use(f.machine)
}

// Fail fails the part.
func (f *Filter) Fail(failure *part.Failure) { f.With(func(m *part.Machine) { m.Fail(failure) }) }

// FailOn fails the part if the worker itself has an error.
func (f *Filter) FailOn(what string, err error) {
	if err != nil {
		f.Fail(part.Failuref(part.Interrupted, "%s: %v", what, err))
	}
}

// Progress returns how far the part is.
func (f *Filter) Progress() (progress part.Progress) {
	f.With(func(m *part.Machine) { progress = m.Progress() })
	return progress
}

// Pause pauses a whole group, and reports whether it could.
func (f *Filter) Pause(id string) bool {
	err := f.Groups.AddPauses(id, group.Pauses{PauseAll})
	f.FailOn("pausing group "+phrase.Group(id), err)
	return err == nil
}

func (f *Filter) Connected() {
	<-f.Prepared
	f.With((*part.Machine).Connected)
}

func (f *Filter) Disconnected() { f.With(func(m *part.Machine) { m.Disconnected(time.Now()) }) }

func (f *Filter) SawTLS() { f.With((*part.Machine).SawTLS) }

func (f *Filter) SASLRefused() { f.With((*part.Machine).SASLRefused) }

func (f *Filter) Inspects(key kmsg.Key) bool { return part.Inspects(key) }

func (f *Filter) Admit(key kmsg.Key, req kmsg.Request) (ok bool) {
	var otherGroup string
	f.With(func(m *part.Machine) { otherGroup, ok = m.Admit(time.Now(), key, req) })
	if otherGroup != "" {
		return f.Pause(otherGroup)
	}
	return ok
}

func (f *Filter) Fetch(req *kmsg.FetchRequest) func(*kmsg.FetchResponse) time.Duration {
	var fetch *part.Fetch
	f.With(func(m *part.Machine) { fetch = m.Fetch(time.Now(), req) })

	return func(resp *kmsg.FetchResponse) (delay time.Duration) {
		f.With(func(m *part.Machine) { delay = m.Deliver(time.Now(), fetch, resp) })
		return delay
	}
}
