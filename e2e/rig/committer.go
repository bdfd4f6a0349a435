package rig

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// Committer is a client that commits increasing offsets to its own group in a loop, to measure pauses and errors.
type Committer struct {
	Sidecar        *lab.Sidecar
	GroupID, Topic string
	stop           chan struct{}
	done           chan struct{}

	Mu          sync.Mutex
	Sent, Acked int64
	ackedAt     time.Time
	slowest     time.Duration   // since the last TakeStats
	Latencies   []time.Duration // of all commits
	errs        []string        // error responses since the last TakeStats
	broken      []string        // connection errors since the last TakeStats
}

// committerCount makes the committers' group names unique.
var committerCount atomic.Int32

// StartCommitters starts a committer at each sidecar. They run until halt is called or the test ends.
func StartCommitters(t *testing.T, topic string, sidecars ...*lab.Sidecar) []*Committer {
	t.Helper()
	var all []*Committer
	for _, s := range sidecars {
		cm := &Committer{Sidecar: s, GroupID: fmt.Sprintf("pulse-%s-%d", t.Name(), committerCount.Add(1)),
			Topic: topic, stop: make(chan struct{}), done: make(chan struct{})}
		all = append(all, cm)
		go cm.run()
		t.Cleanup(cm.Halt)
	}
	ResetCommitters(t, all...) // ignore startup latency
	return all
}

// Halt stops the committer and waits for its last request.
func (cm *Committer) Halt() {
	select {
	case <-cm.stop:
	default:
		close(cm.stop)
	}
	<-cm.done
}

func (cm *Committer) run() {
	defer close(cm.done)
	for {
		select {
		case <-cm.stop:
			return
		default:
		}
		c, err := net.DialTimeout("tcp", cm.Sidecar.Addr(), time.Second)
		if err != nil {
			time.Sleep(10 * time.Millisecond) // its sidecar is down
			continue
		}
		cm.runConn(&RawConn{Conn: c})
		_ = c.Close()
	}
}

func (cm *Committer) runConn(r *RawConn) {
	for {
		select {
		case <-cm.stop:
			return
		default:
		}
		cm.Mu.Lock()
		cm.Sent++
		offset := cm.Sent
		cm.Mu.Unlock()
		sent := time.Now()
		err := r.SimpleCommit(cm.GroupID, cm.Topic, offset)
		cm.Mu.Lock()
		switch {
		case IsNetworkError(err):
			cm.broken = append(cm.broken, err.Error())
			cm.Mu.Unlock()
			return
		case err != nil:
			cm.errs = append(cm.errs, err.Error())
		default:
			cm.Acked, cm.ackedAt = offset, time.Now()
			cm.Latencies = append(cm.Latencies, time.Since(sent))
			cm.slowest = max(cm.slowest, cm.Latencies[len(cm.Latencies)-1])
		}
		cm.Mu.Unlock()
		time.Sleep(time.Millisecond) // leave CPU for the rest of the test
	}
}

// WaitCommit waits until a commit sent after this call is acknowledged.
func (cm *Committer) WaitCommit(t *testing.T) {
	t.Helper()
	cm.Mu.Lock()
	from := cm.Sent
	cm.Mu.Unlock()
	wait.NoError(t, func() error {
		cm.Mu.Lock()
		defer cm.Mu.Unlock()
		if cm.Acked <= from {
			return fmt.Errorf("%s: no commit since %s (errors: %v, broken connections: %v)", cm.GroupID,
				cm.ackedAt.Format(time.TimeOnly), cm.errs, cm.broken)
		}
		return nil
	})
}

// TakeStats returns and resets the slowest commit, the error responses and the connection errors.
func (cm *Committer) TakeStats() (slowest time.Duration, errors, broken []string) {
	cm.Mu.Lock()
	defer cm.Mu.Unlock()
	slowest, errors, broken = cm.slowest, cm.errs, cm.broken
	cm.slowest, cm.errs, cm.broken = 0, nil, nil
	return slowest, errors, broken
}

// ResetCommitters waits for a new commit from each committer and discards its stats.
func ResetCommitters(t *testing.T, all ...*Committer) {
	t.Helper()
	for _, cm := range all {
		cm.WaitCommit(t)
		cm.TakeStats()
	}
}

// CheckCommitters waits for a new commit from each committer, and checks that none got an error or lost its
// connection. It returns the slowest commit.
func CheckCommitters(t *testing.T, all ...*Committer) (pause time.Duration) {
	t.Helper()
	for _, cm := range all {
		cm.WaitCommit(t)
	}
	for _, cm := range all {
		slowest, errors, broken := cm.TakeStats()
		if len(errors)+len(broken) > 0 {
			t.Errorf("%s got error responses %v and connection errors %v", cm.GroupID, errors, broken)
		}
		pause = max(pause, slowest)
	}
	return pause
}

// CheckAckedCommits stops the committers and checks that every running sidecar has their acknowledged offsets.
func CheckAckedCommits(t *testing.T, c *lab.Cluster, all ...*Committer) {
	t.Helper()
	for _, cm := range all {
		cm.Halt()
		for i, s := range RunningExcept(c, nil) {
			got, err := DialRaw(t, s.Addr()).Committed(cm.GroupID, cm.Topic)
			Check(t, err)
			if got < cm.Acked || got > cm.Sent {
				t.Errorf("%s: sidecar %d has offset %d; last acknowledged %d, last sent %d", cm.GroupID,
					i, got, cm.Acked, cm.Sent)
			}
		}
	}
}
