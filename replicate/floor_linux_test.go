package replicate

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"
)

// BenchmarkFloor measures the lower bound for a replicated commit on this machine: bare raft with three in-process
// nodes on loopback TCP, logs that append to a file and sync, and no state machine.
func BenchmarkFloor(b *testing.B) {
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
	nodes := bareCluster(b)
	var leader *raft.Raft
	for leader == nil {
		if i := slices.IndexFunc(nodes, func(r *raft.Raft) bool { return r.State() == raft.Leader }); i >= 0 {
			leader = nodes[i]
		}
		time.Sleep(10 * time.Millisecond)
	}
	record := make([]byte, 150)
	each := make([][]time.Duration, clients)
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
	b.ReportMetric(float64(took[len(took)/2].Microseconds())/1000, "p50-ms")
	b.ReportMetric(float64(took[len(took)*99/100].Microseconds())/1000, "p99-ms")
	b.ReportMetric(0, "ns/op")
}

func bareCluster(b *testing.B) (nodes []*raft.Raft) {
	var servers []raft.Server
	var transports []*raft.NetworkTransport
	for i := range 3 {
		t, err := raft.NewTCPTransportWithLogger("127.0.0.1:0", nil, 3, time.Second, hclog.NewNullLogger())
		if err != nil {
			b.Fatal(err)
		}
		transports = append(transports, t)
		servers = append(servers, raft.Server{ID: raft.ServerID(fmt.Sprint(i)), Address: t.LocalAddr()})
	}
	for i, t := range transports {
		c := raft.DefaultConfig()
		c.LocalID, c.Logger = servers[i].ID, hclog.NewNullLogger()
		c.BatchApplyCh, c.MaxAppendEntries = true, 256
		log := &syncedLog{InmemStore: raft.NewInmemStore(), file: syncedFile(b)}
		if err := raft.BootstrapCluster(c, log, log, raft.NewDiscardSnapshotStore(), t, raft.Configuration{Servers: servers}); err != nil {
			b.Fatal(err)
		}
		r, err := raft.NewRaft(c, &raft.MockFSM{}, log, log, raft.NewDiscardSnapshotStore(), t)
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = r.Shutdown().Error(); _ = t.Close() })
		nodes = append(nodes, r)
	}
	return nodes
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

type synced struct {
	*os.File
	b *testing.B
	p []byte
}

// syncedFile returns a preallocated file, as a purpose-built log would use.
func syncedFile(b *testing.B) *synced {
	f, err := os.Create(filepath.Join(b.TempDir(), "log"))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = f.Close() })
	if err := unix.Fallocate(int(f.Fd()), 0, 0, 256<<20); err != nil {
		b.Fatal(err)
	}
	return &synced{File: f, b: b, p: make([]byte, 1<<20)}
}

func (f *synced) append(size int) {
	if _, err := f.Write(f.p[:size]); err != nil {
		f.b.Fatal(err)
	}
	if err := unix.Fdatasync(int(f.Fd())); err != nil {
		f.b.Fatal(err)
	}
}
