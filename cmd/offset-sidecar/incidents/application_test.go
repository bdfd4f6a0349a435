package incidents

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
)

// application is a group, its processes, and its ledger.
type application struct {
	kind
	group        string
	clientID     string
	protocol     protocol
	topic        *topic
	startsLatest bool          // its auto.offset.reset
	cost         time.Duration // of a record
	isHurrying   atomic.Bool   // records cost next to nothing

	checksDeliveries bool    // see limits_test.go
	neverCommitsIn   []int32 // see quiet_test.go

	w        *world
	replicas []*replica // only for the test's goroutine
	ledger
}

// replica keeps one process of an application running in a pod.
type replica struct {
	pod     *sidecartest.Pod
	release string
	stop    func() // cleanly
	current atomic.Pointer[consumer]
}

func (w *world) addApplication(a *application, expectedRecords int) *application {
	a.w = w
	a.ledger.open(a.topic.partitions, expectedRecords)
	w.apps = append(w.apps, a)
	w.t.Cleanup(func() {
		for _, r := range slices.Clone(a.replicas) {
			a.killReplica(r)
		}
	})

	reset := map[bool]string{true: "latest", false: "earliest"}[a.startsLatest]
	w.tell("group %s: %s, %s, %s, %v a record, client id %s, topic %s",
		a.group, a.name, a.protocol, reset, a.cost, a.clientID, a.topic.name)
	return a
}

func (a *application) startReplica(pod *sidecartest.Pod) { a.startRelease(pod, a.clientID) }

// startRelease starts a replica with another client id.
func (a *application) startRelease(pod *sidecartest.Pod, release string) *replica {
	r := &replica{pod: pod, release: release}
	r.current.Store(startConsumer(a, pod, release))
	r.stop = goUntilStopped(func(ctx context.Context) {
		for {
			c := r.current.Load()
			forget := context.AfterFunc(ctx, c.stopWork)
			c.run()
			forget()
			if !pause(ctx, jobInterval) {
				return
			}
			r.current.Store(startConsumer(a, pod, release))
		}
	})
	a.replicas = append(a.replicas, r)
	return r
}

func (a *application) stopReplicas(replicas ...*replica) {
	var stopping sync.WaitGroup
	for _, r := range replicas {
		stopping.Go(r.stop)
	}
	stopping.Wait()
	a.replicas = slices.DeleteFunc(slices.Clone(a.replicas), func(r *replica) bool { return slices.Contains(replicas, r) })
}

func (a *application) killReplica(r *replica) {
	r.current.Load().kill()
	a.stopReplicas(r)
}

func (a *application) replicasIn(pod *sidecartest.Pod) []*replica {
	return slices.DeleteFunc(slices.Clone(a.replicas), func(r *replica) bool { return r.pod != pod })
}

// costOf returns how long a record takes. In a pool, a few take much longer than the rest.
func (a *application) costOf(offset int64) time.Duration {
	switch {
	case a.isHurrying.Load():
		return time.Millisecond
	case a.work == inPool && offset%97 == 30:
		return 100 * a.cost
	}
	return a.cost
}

// startOf returns where a consumer begins to read, given the committed offset.
func (a *application) startOf(p int32, committed int64) int64 {
	if own := a.lastProcessed(p); a.keepsOwnOffsets && own >= 0 {
		return own + 1
	}
	if committed < 0 {
		return a.reset(p, noOffset)
	}
	return committed
}

// reset applies auto.offset.reset.
func (a *application) reset(p int32, why resetCause) int64 {
	if !a.startsLatest {
		return a.topic.start(p)
	}
	end := a.topic.end(p)
	a.noteReset(p, reset{time.Now(), end, why})
	return end
}
