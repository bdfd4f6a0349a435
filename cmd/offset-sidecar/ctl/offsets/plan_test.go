package offsets_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"
)

// program can only run a sidecar.
var program sidecartest.Program = func(p *subcommand.Program, process daemon.Process) {
	serve := func(c *subcommand.Invocation) error {
		config, err := c.Config("run")
		if err != nil {
			return err
		}
		return process.Serve(config, slog.New(slog.NewJSONHandler(c.Stderr, nil)))
	}
	p.Subcommands = func(p *subcommand.Program) []*cli.Command {
		return []*cli.Command{p.NewCommand("run", "run a sidecar", serve, subcommand.Flags("run"))}
	}
}

// cluster is a sidecar that mirrors its groups, and a broker whose topic t has 4 partitions of 10 records.
type cluster struct {
	*testing.T
	addr     string
	client   *sidecars.Client
	upstream *kadm.Client
}

func startCluster(t *testing.T) *cluster {
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
	_, s := program.Run(t, t.TempDir(), kafka.Addrs())
	k, err := remote.Connect(t.Context(), memnet.Net(t), "--bootstrap", s.Addr(), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(k.Close)
	return &cluster{t, s.Addr(), sidecars.New(k), kadm.NewClient(cmdtest.Client(t, kafka.Addrs()[0]))}
}

func (c *cluster) plan(options offsets.Options, wanted ...offsets.Position) *offsets.Plan {
	c.Helper()
	plan, err := offsets.NewPlan(c.Context(), c.client, wanted, options)
	if err != nil {
		c.Fatal(err)
	}
	return plan
}

func (c *cluster) expectUpstream(partition int32, want int64) {
	c.Helper()
	committed, _ := c.upstream.FetchOffsets(c.Context(), "g") // the group may not exist
	if got := offsets.In(committed, "t", partition); got != want {
		c.Errorf("upstream, the offset of t-%d is %d, want %d", partition, got, want)
	}
}

func at(partition int32, offset int64) offsets.Position {
	return offsets.Position{Group: "g", Topic: "t", Partition: partition, Offset: offset}
}

func TestPlanHasItsReasonsAndOnlyExecuteChangesOffsets(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startCluster(t)
		plan := c.plan(offsets.Options{}, at(0, 5), at(1, -3), at(2, 11), at(4, 0))

		if len(plan.Changes) != 2 || len(plan.Raised) != 1 || plan.Raised[0].Wanted != -3 || len(plan.NewGroups) != 1 {
			t.Errorf("got the plan %+v", plan)
		}
		if len(plan.Skipped) != 2 || !strings.Contains(plan.Skipped[0].Why, "past the end") ||
			!strings.Contains(plan.Skipped[1].Why, "no such partition") {
			t.Errorf("got the reasons %+v", plan.Skipped)
		}
		c.expectUpstream(0, offsets.None)

		if err := plan.Execute(t.Context()); err == nil || !strings.Contains(err.Error(), "t-2") {
			t.Errorf("got %v, want an error that names what was left out", err)
		}
		c.expectUpstream(0, 5)
		c.expectUpstream(1, 0)
		c.expectUpstream(2, offsets.None)
	})
}

func TestOnlyALivePlanChangesAGroupWithMembers(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startCluster(t)
		member := cmdtest.Client(t, c.addr, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
		member.PollRecords(t.Context(), 1)

		plan := c.plan(offsets.Options{}, at(0, 5))
		if len(plan.Skipped) != 1 || !errors.As(plan.Skipped[0].Cause, new(*offsets.InUseError)) {
			t.Fatalf("got the reasons %+v, want that the group is in use", plan.Skipped)
		}
		if err := plan.Execute(t.Context()); err == nil {
			t.Error("a blocked plan has succeeded")
		}
		c.expectUpstream(0, offsets.None)

		if err := c.plan(offsets.Options{Live: true}, at(0, 5)).Execute(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.expectUpstream(0, 5)
	})
}
