package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestConsumerProtocolIsAdvertisedUnlessDisabled(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		for protocols, want := range map[string]bool{"classic": false, "classic,consumer": true} {
			_, s := run(t, t.TempDir(), kafka.Addrs(), "--group-protocols", protocols)
			client := cmdtest.Client(t, s.Addr())
			resp, err := kmsg.NewPtrApiVersionsRequest().RequestWith(context.Background(), client)
			if client.Close(); err != nil {
				t.Fatal(err)
			}
			if advertised := slices.ContainsFunc(resp.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == 68 }); advertised != want {
				t.Errorf("--group-protocols %s: ConsumerGroupHeartbeat advertised: %v", protocols, advertised)
			}
		}
	})
}

// The member subscribes by pattern and connects through a sidecar that is not active.
func TestConsumerProtocolGroupIsVisibleEverywhere(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		flags := []string{"--cluster", "next", "--lag-every", "100ms", "--max-drain", "100ms"}
		_, first := run(t, t.TempDir(), kafka.Addrs(), flags...)
		_, second := run(t, t.TempDir(), kafka.Addrs(), append(flags, "--join", first.Status().Gossip)...)
		cmdtest.Produce(t, second.Addr(), "numbers", 0, 1)
		client := cmdtest.Client(t, second.Addr())
		defer client.Close()

		beat := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		beat.Group, beat.MemberID, beat.RebalanceTimeoutMillis, beat.SubscribedTopicRegex = "readers", "m", 60_000, new("num.*")
		beat.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		wait.For(t, "the member gets partitions", func() bool {
			resp, err := beat.RequestWith(context.Background(), client)
			if err != nil || resp.ErrorCode != 0 {
				return false
			}
			beat.MemberEpoch = resp.MemberEpoch
			return resp.Assignment != nil && len(resp.Assignment.Topics) == 1
		})
		wait.For(t, "the group type is exported", func() bool {
			return strings.Contains(scrape(t, first)+scrape(t, second), `offset_sidecar_group_type{group="readers",type="consumer"} 1`)
		})
		for command, want := range map[string][]string{
			"list":               {"Stable/consumer"},
			"describe readers":   {"type consumer (KIP-848)", fmt.Sprint("epoch ", beat.MemberEpoch), "protocol consumer uniform"},
			"explain -v readers": {"numbers"},
		} {
			code, stdout, stderr := call(t, nil, slices.Concat([]string{"groups"}, strings.Fields(command),
				[]string{"--admin", second.Status().Admin})...)
			for _, part := range want {
				if code != 0 || !strings.Contains(strings.Join(strings.Fields(stdout), " "), part) {
					t.Errorf("groups %s lacks %q: %d %s%s", command, part, code, stdout, stderr)
				}
			}
		}
	})
}
