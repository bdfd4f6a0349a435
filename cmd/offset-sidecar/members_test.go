package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestStatusAndMembersCommands(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		i := start(t, nil, ephemeral("dev")...)
		s := i.Sidecar(t)
		admin := s.Status().Admin
		code, out, stderr := call(t, nil, "status", "--admin", admin)
		if code != 0 || !strings.HasPrefix(out, "1 voter, in sync, active is this sidecar, "+status.ShortID(s.Status().NodeID)) || !strings.Contains(out, s.Addr()) {
			t.Errorf("%d %s%s", code, out, stderr)
		}
		code, out, stderr = call(t, []string{"OFFSET_SIDECAR_ADMIN=" + admin}, "members")
		if code != 0 || !strings.Contains(out, status.ShortID(s.Status().NodeID)+" *") {
			t.Errorf("%d %s%s", code, out, stderr)
		}
		code, out, stderr = call(t, nil, "members", "--admin", admin, "-o", "json")
		var m status.Members
		if err := json.Unmarshal([]byte(out), &m); code != 0 || err != nil || len(m.Members) != 1 || m.Members[0].ID != s.Status().NodeID {
			t.Errorf("%d %v %s%s", code, err, out, stderr)
		}
		expectError(t, nil, exit.Usage, "table, json", "members", "-o", "xml")
		expectError(t, nil, exit.Usage, "--admin", "status", "--admin", "off")
		expectError(t, nil, exit.Failed, "cannot reach a sidecar at --admin "+cmdtest.ClosedAddr,
			"status", "--admin", cmdtest.ClosedAddr)
		// --http serves health checks but not /status.
		expectError(t, nil, exit.Failed, "404", "status", "--admin", s.Status().HTTP)
	})
}

func TestCommandsNameThePod(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
		args := ephemeral("run", "--upstream", kafka, "--data-dir", t.TempDir(), "--group-initial-rebalance-delay", "0s")
		s := start(t, []string{"POD_NAME=orders-0"}, args...).Sidecar(t)
		cmdtest.Produce(t, s.Addr(), "t", 0, 1)
		client := cmdtest.Client(t, s.Addr(), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"))
		if err := client.PollFetches(t.Context()).Err(); err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		for command, wanted := range map[string][]string{
			"status":                    {"active is this sidecar, orders-0", " in pod orders-0, voter"},
			"members":                   {"ID POD ROLE", "* orders-0 voter"},
			"members -o json":           {`"pod": "orders-0"`},
			"groups describe g":         {"HOST POD ACTIVITY", "127.0.0.1 orders-0 consuming"},
			"groups describe g -o json": {`"host": "127.0.0.1", "pod": "orders-0"`},
			"groups explain -v g":       {"kgo in pod orders-0 (leader)", "kgo in pod orders-0 joined"},
			"groups list -o json":       {"kgo in pod orders-0 joined"},
		} {
			_, out, stderr := call(t, []string{"OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}, strings.Fields(command)...)
			for _, want := range wanted {
				if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
					t.Errorf("%s: no %q in\n%s%s", command, want, out, stderr)
				}
			}
		}
		described, err := kadm.NewClient(client).DescribeGroups(t.Context(), "g")
		if err != nil || described["g"].Members[0].ClientHost != "/127.0.0.1" {
			t.Errorf("DescribeGroups returned %+v, %v", described, err)
		}
	})
}
