//go:build full && linux && !race

package replicate

import (
	"fmt"
	"log/slog"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
	"uuid"

	metrics "github.com/hashicorp/go-metrics/compat"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
	"github.com/twmb/franz-go/pkg/kfake"
)

// This measures the idle gossip traffic per member and the resource use of one sidecar with --role client. That sidecar
// runs as a separate process, and the other members run only gossip. There are 300 members with E2E_LONG and 40
// without. Two busy cores cannot keep more alive in one process.
func TestClientAmongHundredsOfSidecarsCostsLittle(t *testing.T) {
	size, rest := 40, 2*time.Second
	if os.Getenv("E2E_LONG") != "" {
		size, rest = 300, time.Minute
	}
	binary := os.Getenv("E2E_BINARY")
	if binary == "" {
		binary = filepath.Join(t.TempDir(), "offset-sidecar")
		if out, err := exec.Command("go", "build", "-o", binary, "../cmd/offset-sidecar").CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	said := metrics.NewInmemSink(time.Hour, time.Hour)
	config := metrics.DefaultConfig("")
	config.EnableRuntimeMetrics, config.EnableHostname = false, false
	if _, err := metrics.NewGlobal(config, said); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = metrics.NewGlobal(config, &metrics.BlackholeSink{}) }) // other tests use fake clocks
	f := &fleet{T: t}
	for range 3 {
		f.add("", func(_ int, c *Config) { c.Cluster.Name = "crowd" })
	}
	f.awaitRoles(3, 0, 0)
	known := f.all[0].n.GossipAddr()
	timing := gossip.DefaultTiming
	timing.Coalesce = time.Second // the member list is not used here
	var crowd []*gossip.Pool
	t.Cleanup(func() {
		var ending sync.WaitGroup // each close takes a moment
		for _, g := range crowd {
			ending.Go(func() { _ = g.Close() })
		}
		ending.Wait()
	})
	for i := range size - 4 {
		c := ClusterConfig{Name: "crowd", Gossip: "127.0.0.1:0", Join: []string{known}, RequestedRole: RoleClient, Machine: fmt.Sprint("machine-", i),
			Revision: "5d8f7c9b64", Version: "v1.0.0"}
		c.hooks.gossipTiming = &timing
		g, err := gossip.Open(c.gossipConfig(uuid.NewV4().String(), "127.0.0.1:1", slog.New(slog.DiscardHandler)))
		if err != nil {
			t.Fatal(err)
		}
		crowd = append(crowd, g)
		// starting all at once would overload the machine
		wait.For(t, "newcomer to know the others", func() bool { return g.NumNodes() > i })
	}
	kafka, err := kfake.NewCluster(kfake.NumBrokers(1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(kafka.Close)
	cmd := exec.Command(binary, "run", "--role", "client", "--cluster", "crowd", "--join", known, "--upstream", kafka.ListenAddrs()[0],
		"--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--gossip", "127.0.0.1:0", "--peer", "127.0.0.1:0")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	wait.For(t, "all members to be known", func() bool { return len(f.all[0].n.Members()) == size })
	if rest == time.Minute {
		time.Sleep(100 * time.Second) // let the join broadcasts die down and the process release its startup memory
	}

	// Each member starts a push/pull every 30s, plus 30s for each doubling of the cluster beyond 32 members
	// (memberlist's pushPullScale), and receives them at the same rate.
	lists := math.MaxFloat64
	for range 5 { // other push/pulls may happen at the same time
		before := gossipBytesSent(said, "tcp")
		if err := crowd[0].Join(known); err != nil {
			t.Log(err) // with hundreds in one process, a member may be too busy to respond
			continue
		}
		lists = min(lists, gossipBytesSent(said, "tcp")-before)
	}
	lists *= 300 / float64(size) / (30 * (1 + math.Ceil(math.Log2(300./32)))) // extrapolate to 300 members

	packetsBefore, startTime := gossipBytesSent(said, "udp"), time.Now()
	_, _, cpu := processUsage(t, cmd.Process.Pid)
	time.Sleep(rest)
	resident, own, used := processUsage(t, cmd.Process.Pid)
	seconds := time.Since(startTime).Seconds()
	packets, millicores := (gossipBytesSent(said, "udp")-packetsBefore)/seconds/float64(size-1), (used-cpu).Seconds()*1000/seconds
	t.Logf("%d sidecars each send %.0f B/s in packets; 300 would each send %.0f B/s in member lists (goal 2000); "+
		"a client uses %.1f MB (goal 25), %.1f MB of it not file-backed, and %.1f millicores (goal 3)",
		size, packets, lists, float64(resident)/1e6, float64(own)/1e6, millicores)
	// CPU is checked only in the long run, because a busy machine or recent joins inflate it
	if lists > 2000 || own > 15e6 || rest == time.Minute && millicores > 100 {
		t.Error("resource use is far over the goal")
	}
}

// gossipBytesSent returns the number of gossip bytes sent in this process.
func gossipBytesSent(sink *metrics.InmemSink, by string) (sum float64) {
	for _, interval := range sink.Data() {
		for name, counter := range interval.Counters {
			if strings.HasSuffix(name, "memberlist."+by+".sent") {
				sum += counter.Sum
			}
		}
	}
	return sum
}

// processUsage returns a process's resident memory, the part of it that is not file-backed, and its CPU time. The
// file-backed part is up to the kernel, and is megabytes larger just after linking.
func processUsage(t *testing.T, pid int) (resident, own int, cpu time.Duration) {
	t.Helper()
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		t.Fatal(err)
	}
	f := strings.Fields(string(stat)[strings.LastIndexByte(string(stat), ')')+1:])
	user, _ := strconv.Atoi(f[11])
	system, _ := strconv.Atoi(f[12])
	pages, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err != nil {
		t.Fatal(err)
	}
	var size, shared int
	if _, err := fmt.Sscan(string(pages), &size, &resident, &shared); err != nil {
		t.Fatal(err)
	}
	return resident * os.Getpagesize(), (resident - shared) * os.Getpagesize(), time.Duration(user+system) * 10 * time.Millisecond // USER_HZ is 100
}
