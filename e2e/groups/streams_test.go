//go:build e2e

package groups

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	streamsTool = "org.apache.kafka.tools.streams.StreamsGroupCommand"
	sharesTool  = "org.apache.kafka.tools.consumer.group.ShareGroupCommand"
)

// application is a program with its own group. The test feeds it once before a failover and once after.
type application interface {
	feed(t *testing.T, addr string, from, to int) // produces the records from to to-1
	waitProcessed(t *testing.T, n int)            // waits until exactly n records are processed
	stop(t *testing.T)
}

// Kafka Streams applications, with both rebalance protocols, and a share group run through three sidecars while the
// active one is killed. All counts are correct, and Kafka's own tools show the groups.
func TestStreamsAndShareGroupsSurviveFailover(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes a minute")
	const records = 300
	k := rig.SharedKafka(t, lab.Newest)
	addr, kill := k.Addrs(), func() {}
	if !rig.Direct {
		c := rig.StartCluster(t, k, 3, 3)
		addr, kill = rig.BootstrapAddrs(c), func() {
			rig.BounceActive(t, c)
			rig.CheckOwner(t, rig.ActiveSidecar(t, c), "counting-classic", "here", "transactions")
		}
	}
	all := map[string]application{
		"counting-classic": startWordCount(t, k, addr, "classic"),
		"counting-streams": startWordCount(t, k, addr, "streams"),
		"sharing":          startShareGroup(t, k, addr),
	}
	all = rig.RunPhase(t, "before", all, func(t *testing.T, a application) {
		a.feed(t, k.Addrs(), 0, records)
		a.waitProcessed(t, records)
	})
	kill()
	all = rig.RunPhase(t, "after", all, func(t *testing.T, a application) {
		a.feed(t, k.Addrs(), records, 2*records)
		a.waitProcessed(t, 2*records)
	})
	began := time.Now()
	out := rig.KafkaTool(t, "", "Driver", "tools",
		rig.GroupsTool+" --bootstrap-server "+addr+" --list",
		rig.GroupsTool+" --bootstrap-server "+addr+" --describe --group counting-classic",
		streamsTool+" --bootstrap-server "+addr+" --list",
		streamsTool+" --bootstrap-server "+addr+" --describe --group counting-streams",
		sharesTool+" --bootstrap-server "+addr+" --list",
		sharesTool+" --bootstrap-server "+addr+" --describe --group sharing")
	t.Logf("the tools took %.1f s", time.Since(began).Seconds())
	for _, group := range []string{"counting-classic", "counting-streams", "sharing"} {
		if !strings.Contains(out, "\n"+group+"\n") || !strings.Contains(out, group+"-records") {
			t.Errorf("the group %s is not listed, or not described:\n%s", group, out)
		}
	}
	rig.RunPhase(t, "end", all, func(t *testing.T, a application) { a.stop(t) })
}

// wordCountApp is a Kafka Streams word count.
type wordCountApp struct {
	from, to string
	program  *lab.Process
	counts   *rig.CommittedReader
}

func startWordCount(t *testing.T, k *lab.Kafka, addr, protocol string) *wordCountApp {
	t.Helper()
	id := "counting-" + protocol
	c := &wordCountApp{from: rig.CreateTopic(t, k, id+"-records", rig.Partitions),
		to: rig.CreateTopic(t, k, id+"-counts", 1)}
	c.counts = rig.NewCommittedReader(t, k.Addrs(), c.to)
	c.program = rig.StartJava(t, id, "WordCount", addr, c.from, c.to, id, protocol, rig.TempDir(t, id))
	return c
}

// feed produces values that consist of the word "each" and one of ten digits.
func (c *wordCountApp) feed(t *testing.T, addr string, from, to int) {
	t.Helper()
	cl := rig.NewClient(t, addr, kgo.DefaultProduceTopic(c.from), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	for i := from; i < to; i++ {
		cl.Produce(t.Context(), kgo.StringRecord(fmt.Sprint("each ", i%10)), nil)
	}
	rig.Check(t, cl.Flush(rig.Context(t)))
}

// waitProcessed checks that each count of a word is written once, in order.
func (c *wordCountApp) waitProcessed(t *testing.T, n int) {
	t.Helper()
	wait.NoError(t, func() error {
		if !c.program.Alive() {
			return errors.New("the program exited")
		}
		c.counts.ReadToEnd(t)
		if len(c.counts.Records) < 2*n {
			return fmt.Errorf("%d of %d counts are written", len(c.counts.Records), 2*n)
		}
		return nil
	})
	last := map[string]int{}
	for _, r := range c.counts.Records {
		word := string(r.Key)
		if last[word]++; string(r.Value) != strconv.Itoa(last[word]) {
			t.Fatalf("the word %q has the count %s, want %d", word, r.Value, last[word])
		}
	}
	if last["each"] != n || last["0"] != n/10 || last["9"] != n/10 {
		t.Errorf("%d records were counted as %v", n, last)
	}
}

func (c *wordCountApp) stop(t *testing.T) {
	t.Helper()
	rig.LeaveCleanly(t, c.program)
}

// shareGroupApp is a share group with two members.
type shareGroupApp struct {
	topic   string
	members []*lab.Process
}

func startShareGroup(t *testing.T, k *lab.Kafka, addr string) *shareGroupApp {
	t.Helper()
	s := &shareGroupApp{topic: rig.CreateTopic(t, k, "sharing-records", rig.Partitions)}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	earliest := "earliest"
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: "sharing",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "share.auto.offset.reset",
			Value: &earliest}}}}
	resp, err := rig.NewClient(t, addr).Request(rig.Context(t), req)
	rig.Check(t, err)
	rig.Check(t, kerr.ErrorForCode(resp.(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode))
	for i := range 2 {
		s.members = append(s.members, rig.StartJava(t, fmt.Sprint("sharing-", i), "Driver", "share", addr, s.topic,
			"sharing"))
	}
	return s
}

func (s *shareGroupApp) feed(t *testing.T, addr string, from, to int) {
	rig.Produce(t, addr, s.topic, from, to)
}

// waitProcessed allows duplicates: a share group redelivers a record if the acknowledgement is lost.
func (s *shareGroupApp) waitProcessed(t *testing.T, n int) {
	t.Helper()
	wait.NoError(t, func() error {
		keys := map[string]bool{}
		for _, m := range s.members {
			for _, line := range m.Lines() {
				if f := strings.Fields(line); len(f) == 4 && f[0] == "acknowledged" {
					keys[f[3]] = true
				}
			}
		}
		if len(keys) != n {
			return fmt.Errorf("%d of %d records are acknowledged", len(keys), n)
		}
		return nil
	})
}

func (s *shareGroupApp) stop(t *testing.T) {
	t.Helper()
	for _, m := range s.members {
		rig.LeaveCleanly(t, m)
	}
}
