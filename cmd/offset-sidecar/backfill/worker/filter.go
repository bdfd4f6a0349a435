package worker

import (
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// pauseAll is the rule that pauses a whole group.
var pauseAll = group.Pause{Partition: group.AllPartitions}

// filter implements proxy.Filter, and serializes all access to the rules.
type filter struct {
	// prepared is closed once groups is set, and the part's group has its offsets and pauses. Clients wait for it.
	prepared chan struct{}
	groups   *coordinator.Coordinator

	mu      sync.Mutex
	machine *part.Machine
}

func (f *filter) with(use func(*part.Machine)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	use(f.machine)
}

func (f *filter) fail(failure *part.Failure) { f.with(func(m *part.Machine) { m.Fail(failure) }) }

// failOn fails the part if the worker itself has an error.
func (f *filter) failOn(what string, err error) {
	if err != nil {
		f.fail(part.Failuref(part.Interrupted, "%s: %v", what, err))
	}
}

func (f *filter) progress() (progress part.Progress) {
	f.with(func(m *part.Machine) { progress = m.Progress() })
	return progress
}

// pause pauses a whole group, and reports whether it could.
func (f *filter) pause(id string) bool {
	err := f.groups.AddPauses(id, group.Pauses{pauseAll})
	f.failOn("pausing group "+phrase.Group(id), err)
	return err == nil
}

func (f *filter) Connected() {
	<-f.prepared
	f.with((*part.Machine).Connected)
}

func (f *filter) Disconnected() { f.with(func(m *part.Machine) { m.Disconnected(time.Now()) }) }

func (f *filter) Inspects(key kmsg.Key) bool { return part.Inspects(key) }

func (f *filter) Admit(key kmsg.Key, req kmsg.Request) (ok bool) {
	var otherGroup string
	f.with(func(m *part.Machine) { otherGroup, ok = m.Admit(key, req) })
	if otherGroup != "" {
		return f.pause(otherGroup)
	}
	return ok
}

func (f *filter) Fetch(req *kmsg.FetchRequest) func(*kmsg.FetchResponse) time.Duration {
	var fetch *part.Fetch
	f.with(func(m *part.Machine) { fetch = m.Fetch(time.Now(), req) })

	return func(resp *kmsg.FetchResponse) (delay time.Duration) {
		f.with(func(m *part.Machine) { delay = m.Deliver(time.Now(), fetch, resp) })
		return delay
	}
}
