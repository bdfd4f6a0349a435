//go:build e2e

package migration

import (
	"cmp"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// firstOffsetRead returns where a new librdkafka member with auto.offset.reset=latest starts in a topic that keeps
// growing.
func firstOffsetRead(t *testing.T, k *lab.Kafka, addr, name string) (first int) {
	t.Helper()
	kcat := rig.StartBackground(t, "kcat", exec.Command("kcat", "-b", addr, "-G", name, "-u", "-E", "-f", `got %o\n`,
		"-X", "auto.offset.reset=latest", name))
	defer kcat.Kill()

	producer := newProducer(t, k, name)
	wait.For(t, "a record", func() bool {
		produceTo(t, producer, 0)
		for _, line := range kcat.Lines() {
			if _, err := fmt.Sscanf(line, "got %d", &first); err == nil {
				return true
			}
		}
		return false
	})
	return first
}

// The sidecar is killed with a commit that Kafka lacks, and the brokers' team deletes the group.
func TestGroupThatWasDeletedInKafkaHasNoOffsetUntilAnUndo(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s, upstream := rig.StartSidecar(t, k, "--mirror-every", "1h"), rig.NewAdmin(t, k.Addrs())
	name := rig.CreateTopic(t, k, "deleted-in-kafka", 1)
	rig.Produce(t, k.Addrs(), name, 0, 40)
	rig.SeedOffset(t, upstream, name, 10, name)

	c := consumeFromLatest(t, s.Addr(), name, kgo.Balancers(kgo.RangeBalancer())) // as kcat has
	rig.WaitClaimed(t, upstream, name, rig.ClusterName(t), s)
	rig.WaitOffset(t, upstream, name, name, 40)
	rig.Produce(t, k.Addrs(), name, 40, 80)
	rig.WaitOffset(t, rig.NewAdmin(t, s.Addr()), name, name, 80)
	rig.Check(t, rig.VerifyOffset(t, upstream, name, name, 40))
	s.Kill()
	c.Close()

	wait.NoError(t, func() error {
		deleted, err := upstream.DeleteGroup(rig.Context(t), name)
		return cmp.Or(err, deleted.Err)
	})
	rig.Produce(t, k.Addrs(), name, 80, 100)
	rig.Check(t, s.Up())
	if first := firstOffsetRead(t, k, s.Addr(), name); first < 100 {
		t.Errorf("the consumer starts at %d, want the end of the log", first)
	}

	events, err := rig.TryCLI(t, "groups", "history", name, "--events", "--bootstrap", s.Addr())
	undo := regexp.MustCompile(`discard .* from 80 to no offset.* undo --to (\S+)`).FindStringSubmatch(events)
	if err != nil || undo == nil {
		t.Fatalf("the events lack the discarded commit (%v):\n%s", err, events)
	}
	rig.RunCLI(t, []string{"groups", "undo", name, "--to", undo[1], "--execute", "--wait", "1m", "--bootstrap", s.Addr()})
	if first := firstOffsetRead(t, k, s.Addr(), name); first != 80 {
		t.Errorf("after the undo, the consumer starts at %d, want 80", first)
	}
}

// That is what kafkajs commits for resetOffsets({earliest: true}).
func TestOffsetMinusTwoIsTheStartOfTheLog(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s, upstream := rig.StartSidecar(t, k), rig.NewAdmin(t, k.Addrs())
	cli := func(t *testing.T, args ...string) { rig.RunCLI(t, append(args, "--execute", "--bootstrap", s.Addr())) }

	stories := map[string]func(t *testing.T, name string){
		"import": func(t *testing.T, name string) { rig.SeedOffset(t, upstream, name, -2, name) },
		"adoption": func(t *testing.T, name string) {
			rig.SeedOffset(t, upstream, name, -2, name)
			cli(t, "handover", name)
			cli(t, "adopt", name)
		},
		"through-a-sidecar": func(t *testing.T, name string) {
			rig.SeedOffset(t, upstream, name, 30, name)
			rig.SeedOffset(t, rig.NewAdmin(t, s.Addr()), name, -2, name)
		},
		"clone": func(t *testing.T, name string) {
			rig.SeedOffset(t, rig.NewAdmin(t, s.Addr()), name, -2, name+"-source")
			cli(t, "groups", "clone", name+"-source", name)
		},
	}
	rig.RunEach(t, stories, len(stories), func(t *testing.T, name string, reset func(*testing.T, string)) {
		name = rig.CreateTopic(t, k, "minus-two-"+name, 1)
		rig.Produce(t, k.Addrs(), name, 0, 40)
		reset(t, name)
		if first := firstOffsetRead(t, k, s.Addr(), name); first != 0 {
			t.Errorf("the consumer starts at %d, want 0", first)
		}
	})
}

// Each command is the first to ask about its group since the consumer has started at Kafka.
func TestCommandsSeeTheDirectConsumersOfAReleasedGroup(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s, upstream := rig.StartSidecar(t, k), rig.NewAdmin(t, k.Addrs())

	type story struct {
		command   string // G stands for the group
		want      string
		isRefused bool
		isKIP848  bool
	}
	stories := map[string]story{
		"explain":      {command: "groups explain -v G", want: "with 1 member"},
		"describe":     {command: "groups describe G", want: "direct-reader"},
		"describe-848": {command: "groups describe G", want: "direct-reader", isKIP848: true},
		"pause":        {command: "groups pause G --execute", want: "joined it directly", isRefused: true},
		"live-seek":    {command: "groups seek G --all-topics --to earliest --live --execute", want: "direct", isRefused: true},
		"seek":         {command: "groups seek G --all-topics --to earliest --execute", want: "direct-reader", isRefused: true},
		"delete":       {command: "groups delete G --execute", want: "direct-reader", isRefused: true},
		"adopt":        {command: "adopt G", want: "owned by the upstream cluster"},
		"handover":     {command: "handover G --execute", want: "owned by the upstream cluster"},
	}
	names := []string{"released-list", "released-reset"}
	for name := range stories {
		names = append(names, "released-"+name)
	}
	for _, name := range names {
		rig.Produce(t, k.Addrs(), rig.CreateTopic(t, k, name, 1), 0, 10)
	}
	rig.RunEach(t, stories, len(stories), func(t *testing.T, name string, _ story) {
		rig.ConsumeRange(t, s.Addr(), "released-"+name, 0, 10)
	})
	rig.ConsumeRange(t, s.Addr(), "released-list", 0, 10)
	rig.ConsumeRange(t, s.Addr(), "released-reset", 0, 10)
	rig.TerminateCleanly(t, s)
	rig.Check(t, s.Up())

	joinDirectly := func(t *testing.T, name string, options ...kgo.Opt) *latestConsumer {
		c := consumeFromLatest(t, k.Addrs(), name, append(options, kgo.ClientID("direct-reader"))...)
		c.waitUntilReading(t, newProducer(t, k, name))
		return c
	}
	rig.RunEach(t, stories, len(stories), func(t *testing.T, name string, story story) {
		name = "released-" + name
		var options []kgo.Opt
		if story.isKIP848 {
			options = []kgo.Opt{kgo.ServerSideBalancer(), kgo.Balancers(kgo.StickyBalancer())}
		}
		c := joinDirectly(t, name, options...)

		args := append(strings.Fields(strings.Replace(story.command, "G", name, 1)), "--bootstrap", s.Addr())
		out, err := rig.TryCLI(t, args...)
		if (err != nil) != story.isRefused || !strings.Contains(fmt.Sprint(out, err), story.want) {
			t.Errorf("%s has returned %v, want %q in:\n%s", story.command, err, story.want, out)
		}
		if strings.Contains(out, "no members") {
			t.Errorf("%s says that the group has no members:\n%s", story.command, out)
		}

		if name == "released-pause" {
			c.Close()
			rig.RunCLI(t, args)
		}
	})

	t.Run("list", func(t *testing.T) {
		joinDirectly(t, "released-list")
		out, err := rig.TryCLI(t, "groups", "list", "--bootstrap", s.Addr())
		rig.Check(t, err)
		for line := range strings.Lines(out) {
			if strings.HasPrefix(line, "released-list ") && !strings.Contains(line, "upstream") {
				t.Errorf("the list has:\n%s", out)
			}
		}
	})

	t.Run("a reset", func(t *testing.T) {
		rig.SeedOffset(t, upstream, "released-reset", 3, "released-reset")
		rig.RunCLI(t, []string{"groups", "describe", "released-reset", "-o", "csv", "--bootstrap", s.Addr()},
			"released-reset,released-reset,0,3,10,7")
	})
}
