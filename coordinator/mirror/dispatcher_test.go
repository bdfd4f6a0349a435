package mirror

import (
	"testing"
	"time"
)

// During a handover, a flush waits for the offsets of a group whose worker was only renewing its claim.
func TestFlushIncludesDeferredOffsets(t *testing.T) {
	d := newDispatcher(&activation{Mirror: None()})
	d.Config.Cluster, d.Config.Every = "test", time.Minute
	j := newJob("group", MirrorOffsets)
	j.busy, j.begun, j.waits, j.compare, j.since = true, true, true, true, time.Now()
	d.jobs["group"], d.working, d.flushing, j.flush = j, 1, 1, true
	flushed := make(chan struct{})
	d.flushed = append(d.flushed, flushed)

	d.finished(j)
	if len(d.queue) != 1 || j.waits || d.flushing != 1 {
		t.Fatalf("queued %d, waits %v, flushing %d", len(d.queue), j.waits, d.flushing)
	}
	j.compare, d.working = false, 1 // its worker has written them
	d.finished(j)
	select {
	case <-flushed:
	default:
		t.Error("who waits is not told")
	}
}
