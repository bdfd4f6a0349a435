//go:build e2e

package operations

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// troubleKinds has the kinds of consumer in troubled.py, with what 'groups explain' says about each, with and
// without the history, and its status in 'groups list --observe'.
var troubleKinds = map[string]struct{ explained, watched, status string }{
	"healthy":   {"is healthy", "is healthy", "moving"},
	"rare":      {"is healthy", "is healthy", "moving"},
	"assign":    {"is healthy", "is healthy", "moving"},
	"slow":      {"too slow", "too slow", "behind"},
	"hung":      {"is stalled", "has not advanced", "uncommitted"},
	"repeating": {"is stalled", "has not advanced", "uncommitted"},
	"closing":   {"been replaced", "been replaced", "crashing"},
	"killed":    {"been replaced", "been replaced", "crashing"},
	"stopped":   {"not consuming", "not consuming", "unread"},
}

// plainKafka is a broker without sidecars, on which a group of each kind reads the same topic.
type plainKafka struct {
	kafka *lab.Kafka
	kinds map[string]string // by group
}

func TestGroupsAreDiagnosedOnPlainKafka(t *testing.T) {
	t.Parallel()
	k := startPlainKafka(t, lab.Newest, "classic", "consumer")
	k.checkHistory(t)
	k.checkClaimedGroup(t)

	t.Run("without history", func(t *testing.T) {
		rig.LongOnly(t, "it watches for two minutes")
		k.denyHistory(t)
		k.checkWatch(t)
	})
}

func TestGroupsAreDiagnosedOnOldestKafka(t *testing.T) {
	rig.LongOnly(t, "it repeats another test")
	t.Parallel()
	startPlainKafka(t, lab.Oldest, "classic").checkHistory(t)
}

func startPlainKafka(t *testing.T, version string, protocols ...string) *plainKafka {
	props := map[string]string{"group.initial.rebalance.delay.ms": "3000", "broker.session.timeout.ms": "60000"}
	if version == lab.Newest {
		props["authorizer.class.name"] = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
		props["allow.everyone.if.no.acl.found"] = "true"
	}
	k := &plainKafka{rig.OwnKafkaWith(t, lab.KafkaConfig{Version: version, Props: props}), map[string]string{}}
	addr := k.kafka.Addrs()
	admin := rig.NewAdmin(t, addr)
	start := func(kind, topic, id, protocol string) {
		// The clusters that users diagnose have long since created and loaded __consumer_offsets.
		wait.NoError(t, func() error {
			_, err := admin.FetchOffsets(rig.Context(t), id)
			return err
		})

		k.kinds[id] = kind
		rig.StartBackground(t, id, rig.PythonScript("troubled.py")(t, kind, addr, topic, id, protocol))
	}

	// A group that has read this topic to its end still lags by the transaction's marker.
	rig.CreateTopic(t, k.kafka, "ledger", 1)
	transactional := rig.NewClient(t, addr, kgo.TransactionalID("ledger"))
	rig.Check(t, transactional.BeginTransaction())
	rig.Check(t, transactional.ProduceSync(rig.Context(t), &kgo.Record{Topic: "ledger"}).FirstErr())
	rig.Check(t, transactional.EndTransaction(rig.Context(t), kgo.TryCommit))
	start("healthy", "ledger", "markers", "classic")

	rig.CreateTopic(t, k.kafka, "orders", 1)
	producer := rig.NewClient(t, addr)
	rig.Repeat(t, func() { producer.Produce(t.Context(), &kgo.Record{Topic: "orders"}, nil) })
	for kind := range troubleKinds {
		for _, protocol := range protocols {
			start(kind, "orders", kind+"-"+protocol, protocol)
		}
	}
	return k
}

// run runs a 'groups' subcommand at the broker.
func (k *plainKafka) run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := rig.TryCLI(t, slices.Concat([]string{"groups"}, args, []string{"--bootstrap", k.kafka.Addrs()})...)
	if err != nil {
		t.Error(err)
	}
	return out
}

// waitExplained waits until the diagnosis of a group has some words.
func (k *plainKafka) waitExplained(t *testing.T, id, want string) {
	wait.NoError(t, func() error {
		out, err := rig.TryCLI(t, "groups", "explain", id, "--bootstrap", k.kafka.Addrs())
		if err == nil && strings.Contains(out, want) {
			return nil
		}
		time.Sleep(2 * time.Second)
		return errors.Join(err, fmt.Errorf("want %q:\n%s", want, out))
	})
}

func (k *plainKafka) checkHistory(t *testing.T) {
	// These kinds take longest to show.
	for id, kind := range k.kinds {
		if kind == "stopped" || kind == "killed" {
			k.waitExplained(t, id, troubleKinds[kind].explained)
		}
	}

	for _, id := range slices.Sorted(maps.Keys(k.kinds)) {
		began := time.Now()
		out := k.run(t, "explain", id)
		t.Logf("after %v:\n%s", time.Since(began), out)
		checkVerdict(t, out, id, troubleKinds[k.kinds[id]].explained)
		rig.CheckContains(t, out, "of commits and members from __consumer_offsets")
		if strings.Contains(out, "Watched") || strings.Contains(out, "sidecars") {
			t.Errorf("%s must be explained at once, and without sidecars", id)
		}
		k.runAdvice(t, out)
	}

	out := k.run(t, "describe", "hung-classic")
	if strings.Contains(out, "consuming") || strings.Contains(out, "generation") {
		t.Errorf("describe claims what a broker does not reveal:\n%s", out)
	}
}

func checkVerdict(t *testing.T, out, id, want string) {
	t.Helper()
	if !regexp.MustCompile("(?m)^" + id + ": .*" + want).MatchString(out) {
		t.Errorf("the verdict on %s lacks %q:\n%s", id, want, out)
	}
}

// runAdvice runs the commands in a diagnosis as they are printed.
func (k *plainKafka) runAdvice(t *testing.T, out string) {
	for line := range strings.Lines(out) {
		command, found := strings.CutPrefix(strings.TrimSpace(line), "offset-sidecar ")
		if !found {
			continue
		}

		// The advice for a seek starts with stopping the consumers, which this test still needs.
		blanks := strings.NewReplacer("'<OFFSET>'", "21", "'<FILE>'", t.TempDir()+"/bad.json")
		_, err := rig.TryCLI(t, strings.Fields(blanks.Replace(command))...)
		if err != nil && !strings.Contains(err.Error(), "1 blocked by active members") {
			t.Error(err)
		}
	}
}

func (k *plainKafka) checkClaimedGroup(t *testing.T) {
	s := rig.StartSidecar(t, k.kafka, "--cluster", "shop")
	rig.StartBackground(t, "claimed",
		rig.PythonScript("troubled.py")(t, "healthy", s.Addr(), "orders", "claimed", "classic"))
	k.waitExplained(t, "claimed", "coordinated by sidecar cluster shop")
	rig.RunCLI(t, []string{"groups", "pause", "claimed", "--execute", "--bootstrap", s.Addr()})
	k.waitExplained(t, "claimed", "paused all topics")

	out := k.run(t, "list")
	t.Log(out)
	if !regexp.MustCompile(`claimed +- +- .*sidecars \(shop\)`).MatchString(out) || strings.Contains(out, "STATUS") {
		t.Error("the list must show the group as the sidecars', and no status")
	}
}

// denyHistory adds an ACL on the offsets topic for another user, which closes it to everyone else.
func (k *plainKafka) denyHistory(t *testing.T) {
	acl := kadm.NewACLs().Topics(group.OffsetsTopic).ResourcePatternType(kadm.ACLPatternLiteral).
		Operations(kadm.OpRead).Allow("User:other").AllowHosts()
	_, err := rig.NewAdmin(t, k.kafka.Addrs()).CreateACLs(rig.Context(t), acl)
	rig.Check(t, err)
	wait.For(t, "the history is denied", func() bool {
		return strings.Contains(k.run(t, "explain", "hung-classic", "--observe", "0"), "lacks the Read ACL")
	})
}

func (k *plainKafka) checkWatch(t *testing.T) {
	var running sync.WaitGroup
	defer running.Wait()
	for id, kind := range k.kinds {
		running.Go(func() {
			out := k.run(t, "explain", id)
			t.Log(out)
			checkVerdict(t, out, id, troubleKinds[kind].watched)
			if id == "markers" && !strings.Contains(out, "a lag of 0") {
				t.Error("a transaction marker counts as lag")
			}
		})
	}

	out := k.run(t, "list", "--observe", "2m")
	t.Log(out)
	firstHealthy := regexp.MustCompile(" (moving|idle) |$").FindStringIndex(out)[0]
	for id, kind := range k.kinds {
		want := troubleKinds[kind].status
		isTroubled := want != "moving"
		if id == "markers" {
			want = "idle"
		}

		row := regexp.MustCompile(`(?m)^` + id + ` +\S+ +` + want).FindStringIndex(out)
		if row == nil {
			t.Errorf("%s is not listed as %s", id, want)
		} else if isTroubled && row[0] > firstHealthy {
			t.Errorf("%s is listed after a healthy group", id)
		}
	}
}
