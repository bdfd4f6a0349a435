//go:build linux && !race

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

	"github.com/google/uuid"
	"github.com/hashicorp/go-metrics"
	"github.com/twmb/franz-go/pkg/kfake"
)

// A sidecar of --role client is a process of its own here, the others are no more than their gossip: 300 in all, or 40
// unless E2E_LONG is set; two busy cores do not keep more alive in one process. What is measured is what they say at rest,
// each, and what the one process takes.
func TestAClientAmongHundredsCostsLittle(t *testing.T) {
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
	t.Cleanup(func() { _, _ = metrics.NewGlobal(config, &metrics.BlackholeSink{}) }) // other tests have clocks of their own
	f := &fleet{T: t}
	for range 3 {
		f.add("", func(_ int, c *Config) { c.Cluster.Name, c.Cluster.hooks = "crowd", testHooks{} })
	}
	f.ranked(3, 0, 0)
	known := f.all[0].n.GossipAddr()
	timing := defaultGossipTiming
	timing.coalesce = time.Second // nobody needs the list here
	var crowd []*gossip
	t.Cleanup(func() {
		var ending sync.WaitGroup // each takes a moment
		for _, g := range crowd {
			ending.Go(func() { _ = g.close() })
		}
		ending.Wait()
	})
	for i := range size - 4 {
		c := ClusterConfig{Name: "crowd", Gossip: "127.0.0.1:0", Join: []string{known}, Wish: WishClient, Machine: fmt.Sprint("machine-", i),
			Revision: "5d8f7c9b64", Version: "v1.0.0"}
		g, err := openGossipWith(c, uuid.NewString(), "127.0.0.1:1", nil, slog.New(slog.DiscardHandler), timing, gossipHooks{})
		if err != nil {
			t.Fatal(err)
		}
		crowd = append(crowd, g)
		f.await("newcomer to know the others", func() bool { return g.serf.NumNodes() > i }) // all at once would be too much for one machine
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
	f.await("everybody to be known", func() bool { return len(f.all[0].n.Members()) == size })
	if rest == time.Minute {
		time.Sleep(100 * time.Second) // what is new is told on for a while, and the process gives back what its start took
	}

	// Each exchanges the whole list with another at intervals, and as often another with it: every 30 s, and 30 s more for each
	// time that the members have doubled beyond 32 (memberlist's pushPullScale).
	lists := math.MaxFloat64
	for range 5 { // others may do so meanwhile
		before := spoken(said, "tcp")
		if _, err := crowd[0].serf.Memberlist().Join([]string{known}); err != nil {
			t.Log(err) // hundreds in one process may be too busy to answer
			continue
		}
		lists = min(lists, spoken(said, "tcp")-before)
	}
	lists *= 300 / float64(size) / (30 * (1 + math.Ceil(math.Log2(300./32)))) // if there were 300

	packetsBefore, startTime := spoken(said, "udp"), time.Now()
	_, _, cpu := taken(t, cmd.Process.Pid)
	time.Sleep(rest)
	resident, own, used := taken(t, cmd.Process.Pid)
	seconds := time.Since(startTime).Seconds()
	packets, millicores := (spoken(said, "udp")-packetsBefore)/seconds/float64(size-1), (used-cpu).Seconds()*1000/seconds
	t.Logf("of %d sidecars each says %.0f bytes a second in packets, and of 300 each would say %.0f in lists (goal 2000); a client takes %.1f MB (goal 25), %.1f of them its own, and %.1f millicores (goal 3)",
		size, packets, lists, float64(resident)/1e6, float64(own)/1e6, millicores)
	if lists > 2000 || own > 15e6 || rest == time.Minute && millicores > 100 { // a busy machine is no reason to fail, and neither are the newest's news
		t.Error("that is far too much")
	}
}

// spoken is how many bytes all gossip of this process has sent.
func spoken(sink *metrics.InmemSink, by string) (sum float64) {
	for _, interval := range sink.Data() {
		for name, counter := range interval.Counters {
			if strings.HasSuffix(name, "memberlist."+by+".sent") {
				sum += counter.Sum
			}
		}
	}
	return sum
}

// taken returns a process's bytes in memory, how many of them are no file pages, and its processor time. The kernel decides how
// much of its program is in memory: megabytes more if the linker has just written it.
func taken(t *testing.T, pid int) (resident, own int, cpu time.Duration) {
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
