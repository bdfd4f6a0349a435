package router_test

import (
	"context"
	"iter"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tests of automatic adoptions of groups with a stalled member.

// backlog is an upstream cluster whose partitions have more records than a fleet reads.
type backlog struct {
	api.Upstream
	writtenAt time.Time
}

const backlogEnd = 1_000_000

func (b backlog) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	list, isList := req.(*kmsg.ListOffsetsRequest)
	if !isList {
		return b.Upstream.Request(ctx, req)
	}

	resp := kmsg.NewPtrListOffsetsResponse()
	for _, topic := range list.Topics {
		listed := kmsg.ListOffsetsResponseTopic{Topic: topic.Topic}
		for _, p := range topic.Partitions {
			found := kmsg.ListOffsetsResponseTopicPartition{Partition: p.Partition, Timestamp: b.writtenAt.UnixMilli()}
			if p.Timestamp == -1 {
				found.Offset = backlogEnd
			}
			listed.Partitions = append(listed.Partitions, found)
		}
		resp.Topics = append(resp.Topics, listed)
	}
	return resp, nil
}

func (b backlog) tails(_ context.Context, _ string, from map[int32]int64,
	yield func(int32, iter.Seq2[int64, time.Time], int64)) error {
	for partition, first := range from {
		records := func(yield func(int64, time.Time) bool) {
			for offset := first; offset < first+10; offset++ {
				if !yield(offset, b.writtenAt) {
					return
				}
			}
		}
		yield(partition, records, first+10)
	}
	return nil
}

// withStalledMember runs a test two minutes after the last direct consumer has left a group with a stalled member.
// That member still follows rebalances, as one does that keeps retrying a bad record.
func withStalledMember(t *testing.T, kinds []clientKind, test func(f *fleet, stalled *fleetMember)) {
	withFleetOf(t, kinds, coordinatortest.Mirroring, func(f *fleet) {
		logs := backlog{f.Upstream, time.Now()}
		config := lag.Config{Every: 10 * time.Second, MaxPartitions: 100, Tails: logs.tails}
		ctx, stop := context.WithCancel(f.T.Context())
		defer stop()
		go coordinator.NewLag(f.Coordinator, config, logs).Run(ctx)

		stalled := f.start("a-stalled", false)
		f.start("b", false)
		f.expectProgress()
		direct := f.start("direct", true)
		f.expectHandover(time.Minute)

		stalled.stalls.Store(true)
		time.Sleep(time.Minute)
		direct.stop()
		time.Sleep(2 * time.Minute)
		f.ExpectEqual(f.Report().Home, "upstream")
		test(f, stalled)
	})
}

func TestAdoptionWaitsForStalledMember(t *testing.T) {
	endings := map[string]func(f *fleet, stalled *fleetMember){
		"it recovers":        func(_ *fleet, stalled *fleetMember) { stalled.stalls.Store(false) },
		"it leaves":          func(_ *fleet, stalled *fleetMember) { stalled.stop() },
		"an operator adopts": func(f *fleet, _ *fleetMember) { f.requestOwner("here", false) },
	}
	kinds := []clientKind{consumerKinds[0], classicKinds[2]}
	for name, end := range endings {
		t.Run(name, func(t *testing.T) {
			withStalledMember(t, kinds, func(f *fleet, stalled *fleetMember) {
				steps := strings.Join(f.Report().NextSteps, "\n")
				if !strings.Contains(steps, "'offset-sidecar adopt --execute g'") || !strings.Contains(steps, stalled.name) {
					f.T.Errorf("the next steps do not name the member, or do not offer to adopt:\n%s", steps)
				}

				end(f, stalled)
				time.Sleep(40 * time.Second)
				f.ExpectEqual(f.Report().Home, "here")
				if summary := f.Report().Summary; strings.Contains(summary, "adopt") {
					f.T.Errorf("the summary is outdated: %s", summary)
				}
			})
		})
	}
}

// The upstream cluster lacks KIP-848, so only the sidecars can serve the new member.
func TestAdoptionThatAJoinNeedsDoesNotWaitForStalledMember(t *testing.T) {
	withStalledMember(t, classicKinds[2:3], func(f *fleet, _ *fleetMember) {
		f.ExpectEqual(f.SubmitAndWait(coordinatortest.ConsumerHeartbeat("new", 0), time.Second), "COORDINATOR_NOT_AVAILABLE")
		time.Sleep(15 * time.Second)
		f.ExpectEqual(f.Report().Home, "here")
	})
}
