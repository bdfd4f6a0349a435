//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// commitRequest returns a commit of one offset for partition 0, without group membership.
func commitRequest(group, topic string, offset int64) *kmsg.OffsetCommitRequest {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group, req.Generation = 7, group, -1
	ct := kmsg.NewOffsetCommitRequestTopic()
	ct.Topic = topic
	cp := kmsg.NewOffsetCommitRequestTopicPartition()
	cp.Offset = offset
	ct.Partitions = append(ct.Partitions, cp)
	req.Topics = append(req.Topics, ct)
	return req
}

// commitError returns the error in the response to a commitRequest.
func commitError(resp kmsg.Response) error {
	return kerr.ErrorForCode(resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode)
}

// commitTimeout is how long tests wait for a commit: the sidecar's own timeout plus time for the response.
const commitTimeout = 8 * time.Second

func (r *rawConn) simpleCommit(group, topic string, offset int64) error {
	resp, err := r.roundTrip(commitRequest(group, topic, offset), commitTimeout)
	if err != nil {
		return err
	}
	return commitError(resp)
}

// committed returns the group's offset for partition 0, or -1 if it has none.
func (r *rawConn) committed(group, topic string) (int64, error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.Group = 5, group
	ft := kmsg.NewOffsetFetchRequestTopic()
	ft.Topic, ft.Partitions = topic, []int32{0}
	req.Topics = append(req.Topics, ft)
	resp, err := r.roundTrip(req, commitTimeout)
	if err != nil {
		return 0, err
	}
	f := resp.(*kmsg.OffsetFetchResponse)
	if len(f.Topics) == 0 {
		return 0, kerr.ErrorForCode(f.ErrorCode)
	}
	return f.Topics[0].Partitions[0].Offset, errors.Join(kerr.ErrorForCode(f.ErrorCode),
		kerr.ErrorForCode(f.Topics[0].Partitions[0].ErrorCode))
}

// The sidecar is killed at random moments while eight clients commit increasing offsets. After each restart, every
// offset is at least the last one acknowledged and at most the last one sent.
func TestNothingAcknowledgedIsLost(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k)
	name := createTopic(t, k, "killed", 1)
	const clients = 8
	var sent, acked [clients]atomic.Int64
	times := 15
	if long {
		times = 500
	}
	wait.NoError(t, func() error { return dialRaw(t, s.Addr()).simpleCommit("ready", name, 0) })
	for n := range times {
		done := make(chan struct{}, clients)
		for i := range clients {
			go func() {
				defer func() { done <- struct{}{} }()
				c, err := net.Dial("tcp", s.Addr())
				if err != nil {
					return
				}
				defer func() { _ = c.Close() }()
				r := &rawConn{Conn: c}
				for {
					offset := sent[i].Add(1)
					if r.simpleCommit(fmt.Sprint("killed-", i), name, offset) != nil {
						return // killed; the outcome of this commit is unknown
					}
					acked[i].Store(offset)
				}
			}()
		}
		time.Sleep(time.Duration(rand.IntN(150)) * time.Millisecond) // kill at a random moment
		s.Kill()
		for range clients {
			<-done
		}
		check(t, s.Up())
		r := dialRaw(t, s.Addr())
		for i := range clients {
			got, err := r.committed(fmt.Sprint("killed-", i), name)
			check(t, err)
			if low, high := acked[i].Load(), sent[i].Load(); got < low && low > 0 || got > high {
				t.Fatalf("after kill %d, client %d has offset %d; last acknowledged %d, last sent %d", n+1, i, got, low, high)
			}
		}
	}
	t.Logf("%d kills, %d commits of the first client acknowledged", times, acked[0].Load())
}

// After SIGTERM a consumer can still read, commit and leave. The sidecar exits when its last client disconnects.
func TestSidecarServesClientsWhileDraining(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--max-drain", "1h")
	g := &testGroup{client: allClients()["franz-go"], addr: s.Addr(), topic: createTopic(t, k, "drain", partitions),
		group: "drain", adm: newAdmin(t, k.Addrs())}
	defer g.killMembers()
	g.a = g.join(t)
	g.waitAssigned(t, g.a)
	check(t, s.Signal(syscall.SIGTERM))
	produce(t, k.Addrs(), g.topic, 0, batchSize)
	wait.NoError(t, func() error {
		if got := len(g.a.received()); got != batchSize {
			return fmt.Errorf("%d records read while draining", got)
		}
		return nil
	})
	_, err := g.a.WaitLine(0, func(line string) bool { return line == "committed" })
	check(t, err)
	g.a.leave(t)
	leftAt := time.Now()
	code, err := s.Wait()
	check(t, err)
	if code != 0 {
		t.Errorf("exit status %d", code)
	}
	t.Logf("the sidecar exited %s after its last client left", time.Since(leftAt))
	check(t, s.Up())
	g.adm = newAdmin(t, s.Addr())
	waitCaughtUp(t, g.adm, g.group, g.topic)
	if groups, err := g.adm.DescribeGroups(waitContext(t), g.group); err != nil || groups[g.group].State != "Empty" {
		t.Errorf("after the restart the group is %+v (%v)", groups[g.group], err)
	}
}

// Without clients, the sidecar exits on the first SIGTERM. With clients, it exits on a second signal.
func TestSignalsStopTheSidecar(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--max-drain", "1h")
	code, err := s.Terminate()
	check(t, err)
	if code != 0 {
		t.Errorf("exit status %d without clients", code)
	}
	check(t, s.Up())
	_, err = dialRaw(t, s.Addr()).metadata("")
	check(t, err)
	mark := s.Mark()
	check(t, s.Signal(syscall.SIGTERM))
	_, err = s.WaitLine(mark, func(line string) bool { return len(line) > 0 })
	check(t, err)
	wait.NoError(t, func() error { // an immediate second signal is ignored as a duplicate
		_ = s.Signal(syscall.SIGINT)
		if s.Alive() {
			return errors.New("the sidecar is still running after a second signal")
		}
		return nil
	})
}
