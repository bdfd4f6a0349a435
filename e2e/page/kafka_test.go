//go:build e2e

package page_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

// awkward is a group name that a flag parser, a shell and a browser would each misread.
const awkward = `-dash it's <img src="data:,"> $HOME`

// consume reads a topic in a group, until stop is called or the test ends.
func consume(t *testing.T, addr, topic, group string, options ...kgo.Opt) (stop func()) {
	options = append(options, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.HeartbeatInterval(time.Second),
		kgo.GreedyAutoCommit(), kgo.AutoCommitInterval(200*time.Millisecond))
	client := rig.NewClient(t, addr, options...)
	ctx, cancel := context.WithCancel(t.Context())
	var polling sync.WaitGroup
	polling.Go(func() {
		for ctx.Err() == nil {
			client.PollFetches(ctx)
		}
	})
	return func() {
		cancel()
		polling.Wait()
		client.Close()
	}
}

// waitOffsets waits until a group has these offsets in the partitions of a topic.
func waitOffsets(t *testing.T, admin *kadm.Client, group, topic string, want ...int64) {
	t.Helper()
	wait.NoError(t, func() error {
		offsets, err := admin.FetchOffsets(rig.Context(t), group)
		for partition, offset := range want {
			if got, _ := offsets.Lookup(topic, int32(partition)); got.At != offset {
				return fmt.Errorf("partition %d has offset %d (%v), want %d", partition, got.At, err, offset)
			}
		}
		return nil
	})
}

// paste runs a command line in a shell, and returns its output.
func paste(t *testing.T, line string) string {
	t.Helper()
	binary, err := lab.Binary()
	rig.Check(t, err)
	folder := t.TempDir()
	rig.Check(t, os.Symlink(binary, filepath.Join(folder, "offset-sidecar")))

	out, err := lab.Run([]string{"PATH=" + folder + ":" + os.Getenv("PATH")}, "bash", "-c", line)
	if err != nil {
		t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return out
}

// runOnGroup runs a 'groups' subcommand on the awkward group.
func runOnGroup(t *testing.T, s *lab.Sidecar, subcommand string, flags ...string) {
	t.Helper()
	args := append([]string{"groups", subcommand, "--bootstrap", s.Addr(), "--execute"}, flags...)
	rig.RunCLI(t, append(args, "--", awkward))
}

// An operator finds a bad release, rewinds one partition, reads its next record and later restores the deleted group.
// Each command comes from the page.
func TestCommandsFromThePageWork(t *testing.T) {
	k := rig.SharedLiveKafka(t)
	orders := rig.CreateTopic(t, k, "orders", 2)
	s := rig.NewSidecar(t, k.Addrs(), "--lag-every", "1s")
	s.Command = func(cmd *exec.Cmd) { cmd.Env = append(cmd.Environ(), "TZ=Asia/Kolkata") }
	rig.Check(t, s.Up())
	admin, dashboard := rig.NewAdmin(t, s.Addr()), "http://"+s.AdminAddr()

	rig.Produce(t, k.Addrs(), orders, 0, 20)
	stop := consume(t, s.Addr(), orders, awkward, kgo.ClientID("app-v1-1"))
	waitOffsets(t, admin, awkward, orders, 10, 10)
	stop()

	// The newest point comes from the group's report, not from its history.
	b := openTab(t, groupURL(dashboard, awkward))
	b.do("#partition-select", "selectOption", "orders:1")
	b.do("#chart", "press", "End")
	b.expect("#point", "--topic orders:1")

	long := `{"note": "` + strings.Repeat("x", 280) + `", "last": "<img src=data:,>"}`
	producer := rig.NewClient(t, k.Addrs(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	record := &kgo.Record{Topic: orders, Partition: 1, Value: []byte(long)}
	rig.Check(t, producer.ProduceSync(rig.Context(t), record).FirstErr())
	rig.Produce(t, k.Addrs(), orders, 20, 4020)
	stop = consume(t, s.Addr(), orders, awkward, kgo.ClientID("app-v2-1"))
	waitOffsets(t, admin, awkward, orders, 2010, 2011)
	runOnGroup(t, s, "pause", "--topic", "orders:1", "--user", "ana", "--reason", "bad <b>release</b>")
	stop()
	b.expect("#point", "Reset the offsets:")

	paste(t, b.copyCommand("#point"))
	waitOffsets(t, admin, awkward, orders, 2010, 10)

	// The chart continues while the point is pinned.
	b.expect("#history-status", "Highest sample: 2,001", "◆ undo", "■ pause", "● release")
	b.expect("#changes li", "Pause of orders-1 by ana: bad <b>release</b>", "Undo of orders-1 to 10")
	b.picture("rewound")
	checkOneZone(t, b, "+05:30")
	b.do("#point .command button >> nth=0", "press", "Escape")
	b.expect("#point", "Select a point")

	b.do(".peek button", "click")
	b.do(".records summary", "click")
	b.expect(".records details pre", long)
	b.picture("record")
	rig.CheckContains(t, paste(t, b.copyCommand(".records details")), strings.Repeat("x", 280))
	b.expectNo("img")

	b.expect(`#changes li:has-text("app-v2")`, "last left at", "offset-sidecar groups undo")

	rig.Produce(t, k.Addrs(), orders, 4020, 4030)
	b.do("nav a", "click")
	b.expect("#groups tr", "No consumer running", "1 partition paused", "Paused orders-1 by ana: bad <b>release</b>")
	b.do("#groups tbody a", "click")
	b.do("#chart .curve >> nth=0", "waitFor", map[string]string{"state": "attached"})
	b.do("#chart", "press", "End")

	runOnGroup(t, s, "resume")
	runOnGroup(t, s, "delete", "--user", "bo")
	b.expect(".verdict", "This group was deleted")
	b.expect("#changes li", "by bo")
	b.picture("deleted")
	paste(t, b.copyCommand("#point"))
	waitOffsets(t, admin, awkward, orders, 2010, 10)
}

// checkOneZone checks that all times on the page, also in explanations and commands, have the given zone.
func checkOneZone(t *testing.T, b *tab, zone string) {
	t.Helper()
	text := b.texts("body")[0]
	rig.CheckContains(t, text, "times in UTC"+zone, "An operator paused")
	for _, at := range regexp.MustCompile(`\d\d:\d\d:\d\d[.\d]*(Z|[-+]\d\d:\d\d)?`).FindAllString(text, -1) {
		if !strings.HasSuffix(at, zone) {
			t.Errorf("the time %s is not in the zone %s", at, zone)
		}
	}
}

func TestDashboardFollowsOutages(t *testing.T) {
	k := rig.OwnKafka(t, lab.Newest)
	orders := rig.CreateTopic(t, k, "orders", 1)
	c := rig.StartCluster(t, k, 3, 3, "--lag-every", "1s", "--mirror-every", "300ms")
	first := rig.ActiveSidecar(t, c)
	viewed := rig.RunningExcept(c, first)[0]
	upstream, dashboard := rig.NewAdmin(t, k.Addrs()), "http://"+viewed.AdminAddr()

	rig.Produce(t, k.Addrs(), orders, 0, 10)
	consume(t, viewed.Addr(), orders, "billing")
	waitOffsets(t, upstream, "billing", orders, 10)
	b := openTab(t, dashboard)
	b.expect("#summary", "3 sidecars running", "Kafka connected", "Offsets mirrored")
	b.do("#groups tbody a", "click")
	b.expect("#history-status", "Highest sample")

	t.Log("a failover")
	first.Kill()
	b.expect("#summary", "1 of 3 sidecars down")
	rig.Produce(t, k.Addrs(), orders, 10, 777)
	b.expect(".partitions td", "777")
	b.expect("#changes li", "is still running")
	b.expectNo("#error")
	b.do("header summary", "click")
	b.picture("failover")
	b.do("header summary", "press", "Escape")

	t.Log("no quorum")
	other := rig.RunningExcept(c, viewed)[0]
	other.Kill()
	b.expect("#summary", "No sidecar is serving groups")
	b.expect(".verdict", "status is unavailable")
	b.expect(".stale #error", "last known state")
	b.picture("no-quorum")
	rig.Check(t, first.Up())
	rig.Check(t, other.Up())
	b.expect("#summary", "3 sidecars running")
	b.expectNo(".stale")

	t.Log("Kafka denies the mirroring")
	b.do("nav a", "click")
	consume(t, viewed.Addr(), orders, "audit")
	waitOffsets(t, upstream, "audit", orders, 777)
	_, err := upstream.CreateACLs(rig.Context(t), kadm.NewACLs().Groups("audit").
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpAll).Deny("User:ANONYMOUS").DenyHosts())
	rig.Check(t, err)
	b.expect("#summary", "Offsets of 1 group not mirrored")
	b.expect(`#groups tr:has-text("audit")`, "Not mirrored")
	b.picture("unmirrored")

	t.Log("Kafka is unreachable")
	k.Brokers[0].Kill()
	b.expect("#summary", "Kafka unreachable", "Offsets not mirrored")
	b.expect("#headline", "Upstream cluster is unreachable")
	b.do(`#groups a:text("billing")`, "click")
	b.expect("#group-summary", "not responding")
	b.expect("#history-status", "unavailable from the upstream cluster")
	b.picture("no-kafka")

	t.Log("the dashboard's own sidecar stops")
	viewed.Kill()
	b.expect("#error", "No response from this sidecar")
	b.expect("#summary", "State of the sidecars and Kafka unknown")
	b.picture("disconnected")
}

// With client ACLs the page reads no records. It shows the command with which users read them with their own login.
func TestDashboardWithClientACLs(t *testing.T) {
	port, err := loopback.Reserve(1)
	rig.Check(t, err)
	const module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{SASLPort: port, Props: map[string]string{
		"authorizer.class.name":   "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":             "User:ANONYMOUS;User:root",
		"sasl.enabled.mechanisms": "PLAIN",
		"listener.name.sasl_plaintext.plain.sasl.jaas.config": module + ` user_root="secret";`,
	}})
	orders := rig.CreateTopic(t, k, "orders", 1)
	login := filepath.Join(t.TempDir(), "root.properties")
	rig.ReplaceFile(t, login, []byte("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"+
		"sasl.jaas.config="+module+` username="root" password="secret";`))
	s := rig.NewSidecar(t, fmt.Sprint("127.0.0.1:", port), "--client-acls", "upstream", "--upstream-config", login,
		"--join-token", "the token of the dashboard's test", "--lag-every", "1s")
	rig.Check(t, s.Up())
	asRoot := kgo.SASL(plain.Auth{User: "root", Pass: "secret"}.AsMechanism())

	rig.Produce(t, k.Addrs(), orders, 0, 10)
	consume(t, s.Addr(), orders, awkward, asRoot)
	waitOffsets(t, rig.NewAdmin(t, s.Addr(), asRoot), awkward, orders, 10)
	runOnGroup(t, s, "pause", "--command-config", login)
	rig.Produce(t, k.Addrs(), orders, 10, 11)

	b := openTab(t, groupURL("http://"+s.AdminAddr(), awkward))
	b.expect(".records", "with your login")
	b.expectNo(".peek button")
	b.picture("acls")
	line := strings.Replace(b.copyCommand(".records"), " --topic ", " --command-config "+login+" --topic ", 1)
	rig.CheckContains(t, paste(t, line), "k10", "v10")
}
