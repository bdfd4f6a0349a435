package replicate

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"
)

// floorFollowerEnv is set in the copies of the test binary that BenchmarkFloor starts as followers.
const floorFollowerEnv = "FLOOR_FOLLOWER"

// BenchmarkFloor measures the lower bound for a replicated commit on this machine: bare raft in three processes on
// loopback TCP, with logs that append to a file and sync, and no state machine or Kafka protocol. Each record is a raft
// entry of its own, so with many clients the coordinator's batches can be cheaper.
func BenchmarkFloor(b *testing.B) {
	if os.Getenv(floorFollowerEnv) != "" {
		serveBareFollower(b)
		return
	}
	b.Run("fdatasync", func(b *testing.B) {
		f := syncedFile(b)
		for b.Loop() {
			f.append(1024)
		}
	})
	for _, clients := range []int{1, 64} {
		b.Run(fmt.Sprintf("raft/clients=%d", clients), func(b *testing.B) { benchmarkBareRaft(b, clients) })
	}
}

func benchmarkBareRaft(b *testing.B, clients int) {
	leader, addr := bareNode(b)
	servers := []raft.Server{bareServer(addr)}
	cpuTimes := []func() time.Duration{cpuTime}
	for range 2 {
		addr, cpu := startBareFollower(b)
		servers, cpuTimes = append(servers, bareServer(addr)), append(cpuTimes, cpu)
	}
	clusterCPU := func() (sum time.Duration) {
		for _, cpu := range cpuTimes {
			sum += cpu()
		}
		return sum
	}
	// The followers have no configuration yet, so they cannot campaign.
	if err := leader.BootstrapCluster(raft.Configuration{Servers: servers}).Error(); err != nil {
		b.Fatal(err)
	}
	<-leader.LeaderCh()
	record := make([]byte, 150)
	each := make([][]time.Duration, clients)
	cpu := clusterCPU()
	b.ResetTimer()
	var wg sync.WaitGroup
	for i := range each {
		wg.Go(func() {
			for n := i; n < b.N; n += clients {
				at := time.Now()
				if err := leader.Apply(record, 0).Error(); err != nil {
					b.Error(err)
					return
				}
				each[i] = append(each[i], time.Since(at))
			}
		})
	}
	wg.Wait()
	b.StopTimer()
	took := slices.Concat(each...)
	slices.Sort(took)
	b.ReportMetric(float64(len(took))/b.Elapsed().Seconds(), "records/s")
	b.ReportMetric(float64((clusterCPU()-cpu).Microseconds())/float64(len(took)), "cpu-µs/record")
	b.ReportMetric(float64(took[len(took)/2].Microseconds())/1000, "p50-ms")
	b.ReportMetric(float64(took[len(took)*99/100].Microseconds())/1000, "p99-ms")
	b.ReportMetric(0, "ns/op")
}

// bareNode starts a raft node without a configuration, and returns its address, which is also its ID.
func bareNode(b *testing.B) (*raft.Raft, raft.ServerAddress) {
	t, err := raft.NewTCPTransportWithLogger("127.0.0.1:0", nil, 3, time.Second, hclog.NewNullLogger())
	if err != nil {
		b.Fatal(err)
	}
	c := raft.DefaultConfig()
	c.LocalID, c.Logger = raft.ServerID(t.LocalAddr()), hclog.NewNullLogger()
	c.BatchApplyCh, c.MaxAppendEntries = true, 256
	log := &syncedLog{InmemStore: raft.NewInmemStore(), file: syncedFile(b)}
	r, err := raft.NewRaft(c, &raft.MockFSM{}, log, log, raft.NewDiscardSnapshotStore(), t)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = r.Shutdown().Error() })
	return r, t.LocalAddr()
}

func bareServer(addr raft.ServerAddress) raft.Server {
	return raft.Server{ID: raft.ServerID(addr), Address: addr}
}

// serveBareFollower runs a node until its standard input is closed. It writes the node's address to file descriptor 3,
// and then its CPU time for each line of input.
func serveBareFollower(b *testing.B) {
	_, addr := bareNode(b)
	out := os.NewFile(3, "reports")
	_, _ = fmt.Fprintln(out, addr)
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		_, _ = fmt.Fprintln(out, cpuTime().Nanoseconds())
	}
}

// startBareFollower starts serveBareFollower in a new process. cpu returns the CPU time that the process has used.
func startBareFollower(b *testing.B) (addr raft.ServerAddress, cpu func() time.Duration) {
	reports, out, err := os.Pipe()
	if err != nil {
		b.Fatal(err)
	}
	cmd := exec.Command(os.Args[0], "-test.run=-", "-test.bench=^BenchmarkFloor$", "-test.benchtime=1x")
	cmd.Env, cmd.ExtraFiles = append(os.Environ(), floorFollowerEnv+"=1"), []*os.File{out}
	in, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err = errors.Join(err, out.Close()); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _, _, _ = in.Close(), cmd.Wait(), reports.Close() })
	scan := func(into any) {
		if _, err := fmt.Fscanln(reports, into); err != nil {
			b.Fatalf("read from a follower: %v", err)
		}
	}
	scan(&addr)
	return addr, func() (used time.Duration) {
		_, _ = fmt.Fprintln(in)
		scan(&used)
		return used
	}
}

// syncedLog keeps entries in memory, but writes and syncs the same number of bytes to a file.
type syncedLog struct {
	*raft.InmemStore
	file *synced
}

func (l *syncedLog) StoreLogs(entries []*raft.Log) error {
	size := 0
	for _, e := range entries {
		size += len(e.Data) + 32
	}
	l.file.append(size)
	return l.InmemStore.StoreLogs(entries)
}

func (l *syncedLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

const syncedFileBytes = 4 << 20

type synced struct {
	*os.File
	b      *testing.B
	zeros  []byte
	offset int
}

// syncedFile returns a file filled with zeros, like the store's journal, so that a sync has no metadata to write.
func syncedFile(b *testing.B) *synced {
	f, err := os.Create(filepath.Join(b.TempDir(), "log"))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = f.Close() })
	s := &synced{File: f, b: b, zeros: make([]byte, 64<<10)}
	for range syncedFileBytes / len(s.zeros) {
		s.append(len(s.zeros))
	}
	return s
}

// append writes and syncs size bytes. It starts over when the file is full.
func (f *synced) append(size int) {
	if f.offset+size > syncedFileBytes {
		f.offset = 0
	}
	if _, err := f.WriteAt(f.zeros[:size], int64(f.offset)); err != nil {
		f.b.Fatal(err)
	}
	f.offset += size
	if err := unix.Fdatasync(int(f.Fd())); err != nil {
		f.b.Fatal(err)
	}
}
