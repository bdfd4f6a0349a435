//go:build e2e

package migration

import (
	"bytes"
	"errors"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// outage is a relay that can cut a sidecar off from the upstream cluster.
type outage struct {
	lab.Relay
	trigger atomic.Pointer[func(*lab.Exchange) bool]
	down    atomic.Bool
	began   chan struct{}
}

func newOutage(t *testing.T, k *lab.Kafka) *outage {
	t.Helper()
	o := &outage{began: make(chan struct{})}
	o.OnRequest = func(e *lab.Exchange) error {
		if trigger := o.trigger.Load(); trigger != nil && (*trigger)(e) && o.trigger.CompareAndSwap(trigger, nil) {
			o.down.Store(true)
			close(o.began)
		}
		if o.down.Load() {
			return errors.New("the upstream cluster is down")
		}
		return nil
	}
	rig.Check(t, o.Start(k.Addrs()))
	t.Cleanup(o.Close)
	return o
}

// beginAt makes the outage begin with the first request that trigger accepts.
func (o *outage) beginAt(trigger func(*lab.Exchange) bool) { o.trigger.Store(&trigger) }

// isMigrating reports whether a group is between owners. It uses the dry run of an adoption, which needs no upstream
// request.
func isMigrating(t *testing.T, cl *kgo.Client, group string) bool {
	t.Helper()
	req := command.HomesRequest("here", []string{group}, true)
	resp, err := req.RequestWith(rig.Context(t), cl.SeedBrokers()[0])
	if err != nil {
		t.Errorf("ask for the owner of %s: %v", group, err)
		return false
	}
	home := command.ParseOwnership(resp.Resources[0].ErrorMessage).Home
	vacating := strings.Contains(home, "last step of a handover") // that phase refuses an adoption
	return vacating || slices.Contains([]string{"returning", "writing", "adopting"}, home)
}

// outagePhase is the point in a migration at which the upstream cluster fails.
type outagePhase struct {
	command   string   // starts the migration; empty if there is none
	begins    kmsg.Key // the outage begins with this request
	explained string
	owner     string // at the end
}

// The upstream cluster fails in each phase of a migration that needs it, and 'groups explain' says so. Afterwards the
// migration finishes or has been cancelled, no record is skipped, and no partition has had two owners.
func TestUpstreamOutageInEachMigrationPhase(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	waitingIn := func(step string) string {
		return "(step: " + step + "). The migration is waiting for the upstream cluster to respond"
	}
	rig.RunPhase(t, "outage", map[string]outagePhase{
		"relayed":  {"", kmsg.Heartbeat, "The upstream cluster is not responding", "upstream"},
		"adopting": {"adopt", kmsg.LeaveGroup, waitingIn("adopting"), "here"},
		"claiming": {"adopt", kmsg.JoinGroup, waitingIn("adopting"), "here"}, // reports show both phases as one step
		"writing":  {"handover", kmsg.DescribeGroups, "last migration failed", "here"},
		"vacating": {"handover", kmsg.LeaveGroup, waitingIn("releasing the claim"), "upstream"},
	}, func(t *testing.T, p outagePhase) { testOutageInPhase(t, p) })
}

// With default settings, a handover often has no offsets left to write.
func TestUpstreamOutageWhileHandoverWritesOffsets(t *testing.T) {
	t.Parallel()
	phase := outagePhase{"handover", kmsg.OffsetCommit, "last migration failed", "here"}
	t.Run("unmirrored", func(t *testing.T) { testOutageInPhase(t, phase, "--mirror-every", "1h") })
}

func testOutageInPhase(t *testing.T, p outagePhase, flags ...string) {
	k := rig.SharedKafka(t, lab.Newest)
	name := "outage-" + path.Base(t.Name())
	o := newOutage(t, k)
	s := rig.NewSidecar(t, o.Addr(), append(flags, "--cluster", path.Base(t.Name()))...)
	rig.Check(t, s.Up())

	// As on plain Kafka, a member whose session expired in the outage could overlap with its successor.
	client := rig.AllClients()["franz-go"].WithMode("eager", rig.LongClassicSessionEnv)
	g := startRollingGroup(t, k, client, s.Addr(), name)
	g.ConnectTo(t, s.Addr())
	if p.command != "handover" {
		rig.RunCLI(t, []string{"handover", name, "--execute", "--bootstrap", s.Addr()})
		g.WaitStable(t, "classic", g.A, g.B)
	}

	for range 2 { // so that a handover has offsets to write; the first commits may be mirrored at once
		g.ProduceAndConsume(t, false)
	}
	g.ProduceDuring(t, k, func() {
		g.WaitStable(t, "classic", g.A, g.B)
		cl := rig.NewClient(t, s.Addr())
		o.beginAt(func(e *lab.Exchange) bool {
			return e.Key == p.begins && bytes.Contains(e.Request, []byte(name)) &&
				(p.command == "" || isMigrating(t, cl, name))
		})
		if p.command != "" {
			startMigration(t, p.command, name, s)
		}
		rig.Await(t, "the outage begins", o.began)
		rig.WaitProblemExplained(t, s, name, p.explained)
		o.down.Store(false)
		rig.WaitOwner(t, s, name, p.owner, "")
		g.WaitStable(t, "classic", g.A, g.B)
	})
}

// A migration that lacks the Read ACL on its group fails, names the ACL and leaves the group where it was. The same
// command succeeds once the ACL is granted.
func TestMigrationWithoutReadACLFailsAndCanBeRepeated(t *testing.T) {
	t.Parallel()
	type migration struct {
		command, mode, from, to, fix string
		explained                    []string
	}
	k := rig.SharedKafka(t, lab.Newest)
	rig.RunPhase(t, "denied", map[string]migration{
		"adopt": {"adopt", "passthrough", "upstream", "here", "need the Read and Describe ACLs",
			[]string{"last migration failed", "ACL"}},
		// The handover is refused instead of cancelled if the sidecar has already seen a denial.
		"handover": {"handover", "mirror", "here", "upstream", "the Read ACL on the group",
			[]string{"cannot serve this group", "the Read ACL on the group"}},
	}, func(t *testing.T, m migration) {
		name := "denied-" + m.command
		s := rig.StartSidecar(t, k, "--cluster", "without-read-"+m.mode, "--upstream-offsets", m.mode)
		g := startRollingGroup(t, k, rig.AllClients()["franz-go"], s.Addr(), name)
		g.ConnectTo(t, s.Addr())
		g.ProduceAndConsume(t, false) // so that the group has offsets
		g.ProduceDuring(t, k, func() {
			g.WaitStable(t, "classic", g.A, g.B)
			grant := rig.DenyGroup(t, k, name, kadm.OpRead)
			args := []string{m.command, name, "--execute", "--bootstrap", s.Addr()}
			out, err := rig.TryCLI(t, args...)
			if err == nil {
				t.Fatalf("%s succeeded:\n%s", m.command, out)
			}
			rig.CheckContains(t, out, m.fix)
			rig.WaitOwner(t, s, name, m.from, "")
			rig.WaitProblemExplained(t, s, name, m.explained...)

			grant()
			rig.RunCLI(t, args)
			rig.WaitOwner(t, s, name, m.to, "")
			g.WaitStable(t, "classic", g.A, g.B)
		})
	})
}
