package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const groupPartitions = 6

// These follow from the defaults of franz-go and of the sidecars.
const (
	sessionTimeout = 45 * time.Second
	heartbeatTime  = 5 * time.Second // within which each member has sent one
	mirrorTime     = time.Second     // within which a commit has reached Kafka
)

// groupProtocol is how the members of a group rebalance.
type groupProtocol struct {
	name      string
	groupType string // as ListGroups reports it
	options   []kgo.Opt
}

// There is no cooperative protocol here. franz-go makes a commit wait for a classic join with a mutex, which would stop
// the fake clock. With eager rebalances that wait for the poll loop, the two never overlap.
var (
	classicProtocol = groupProtocol{"classic", "classic", []kgo.Opt{kgo.Balancers(kgo.RangeBalancer())}}
	kip848Protocol  = groupProtocol{"kip-848", "consumer", []kgo.Opt{kgo.ServerSideBalancer()}}
	groupProtocols  = []groupProtocol{classicProtocol, kip848Protocol}
)

// bypassSidecar makes a client in a pod connect to the broker.
var bypassSidecar = kgo.SeedBrokers(sidecartest.KafkaAddr)

// forEachProtocol runs test in parallel subtests, each with a new cluster of three pods.
func forEachProtocol(t *testing.T, test func(*testing.T, *sidecartest.Cluster, groupProtocol)) {
	t.Parallel()
	for _, protocol := range groupProtocols {
		runOnCluster(t, protocol.name, func(t *testing.T, cluster *sidecartest.Cluster) { test(t, cluster, protocol) })
	}
}

// runOnCluster runs test in a parallel subtest, with a new cluster of three pods.
func runOnCluster(t *testing.T, name string, test func(*testing.T, *sidecartest.Cluster)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		memnet.Test(t, func(t *testing.T) { test(t, program.StartCluster(t, 3)) })
	})
}

// consumerGroup is a group of franz-go clients, at most one in each pod, and a topic of the same name. It fails the
// test if a partition is assigned to a member while another one has it. The members poll and commit nothing by
// themselves: see application.
type consumerGroup struct {
	t        *testing.T
	cluster  *sidecartest.Cluster
	name     string
	protocol groupProtocol
	kafka    *kadm.Client // bypasses the sidecars
	members  map[*sidecartest.Pod]*kgo.Client

	ownersMu sync.Mutex
	owners   map[int32]string // by partition, the name of the pod
	changes  map[string]int   // by the name of the pod, how often it has got or lost a partition
}

func newConsumerGroup(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) *consumerGroup {
	g := &consumerGroup{
		t: t, cluster: cluster, name: "orders-" + protocol.name, protocol: protocol,
		kafka:   kadm.NewClient(cluster.KafkaClient()),
		members: map[*sidecartest.Pod]*kgo.Client{}, owners: map[int32]string{}, changes: map[string]int{},
	}
	smallSegments := map[string]string{"segment.bytes": "16384"} // the broker frees only whole segments
	if err := cluster.Kafka.CreateTopic(g.name, groupPartitions, smallSegments); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		for pod := range g.members {
			g.leave(pod)
		}
	})
	return g
}

// join starts a member in a pod. Without an offset it starts at the end, as most clients do by default.
func (g *consumerGroup) join(pod *sidecartest.Pod, options ...kgo.Opt) *kgo.Client {
	assigned := func(_ context.Context, _ *kgo.Client, topics map[string][]int32) { g.assign(pod.Name, topics[g.name]) }
	revoked := func(_ context.Context, _ *kgo.Client, topics map[string][]int32) { g.revoke(pod.Name, topics[g.name]) }
	common := []kgo.Opt{
		kgo.ConsumerGroup(g.name), kgo.ConsumeTopics(g.name), kgo.ClientID(pod.Name),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.DisableAutoCommit(),
		kgo.OnPartitionsAssigned(assigned), kgo.OnPartitionsRevoked(revoked), kgo.OnPartitionsLost(revoked),
	}
	g.members[pod] = pod.Client(slices.Concat(common, g.protocol.options, options)...)
	return g.members[pod]
}

// joinAll starts a member in each of the pods, and waits until they share the partitions.
func (g *consumerGroup) joinAll(pods []*sidecartest.Pod, options ...kgo.Opt) {
	g.t.Helper()
	for _, pod := range pods {
		g.join(pod, options...)
	}
	g.awaitBalance()
}

func (g *consumerGroup) leave(pod *sidecartest.Pod) {
	g.members[pod].CloseAllowingRebalance()
	delete(g.members, pod)
}

func (g *consumerGroup) assign(member string, partitions []int32) {
	g.ownersMu.Lock()
	defer g.ownersMu.Unlock()
	for _, partition := range partitions {
		if owner, isOwned := g.owners[partition]; isOwned && owner != member {
			g.errorf(int(partition), "is assigned to %s while %s has it", member, owner)
		}
		g.owners[partition] = member
		g.changes[member]++
	}
}

func (g *consumerGroup) revoke(member string, partitions []int32) {
	g.ownersMu.Lock()
	defer g.ownersMu.Unlock()
	for _, partition := range partitions {
		if g.owners[partition] == member {
			delete(g.owners, partition)
		}
		g.changes[member]++
	}
}

func (g *consumerGroup) errorf(partition int, format string, args ...any) {
	g.t.Helper()
	g.t.Errorf("at %s, partition %d of %s %s",
		time.Now().Format(time.DateTime), partition, g.name, fmt.Sprintf(format, args...))
}

// partitionsOf returns the partitions that the member in a pod has, in order.
func (g *consumerGroup) partitionsOf(pod *sidecartest.Pod) []int32 {
	g.ownersMu.Lock()
	defer g.ownersMu.Unlock()
	all := slices.Sorted(maps.Keys(g.owners))
	return slices.DeleteFunc(all, func(partition int32) bool { return g.owners[partition] != pod.Name })
}

// memberState describes the member in a pod. Any rebalance changes the text, even one that moves no partition.
func (g *consumerGroup) memberState(pod *sidecartest.Pod) string {
	id, generation := g.members[pod].GroupMetadata()
	partitions := g.partitionsOf(pod)

	g.ownersMu.Lock()
	defer g.ownersMu.Unlock()
	return fmt.Sprintf("%s in generation %d, with the partitions %v after %d changes",
		id, generation, partitions, g.changes[pod.Name])
}

// expectNoRebalance runs fault, and checks that the members in the pods notice no rebalance. It waits until the others
// have had time to rejoin, and a session that the fault has interrupted would have expired.
func (g *consumerGroup) expectNoRebalance(pods []*sidecartest.Pod, fault func()) {
	g.t.Helper()
	before := map[*sidecartest.Pod]string{}
	for _, pod := range pods {
		before[pod] = g.memberState(pod)
	}

	sessionsEnd := time.Now().Add(sessionTimeout)
	fault()
	time.Sleep(max(time.Until(sessionsEnd), heartbeatTime) + 2*heartbeatTime)

	for _, pod := range pods {
		if after := g.memberState(pod); after != before[pod] {
			g.t.Fatalf("the member in %s has rebalanced: it was %s, and is %s", pod.Name, before[pod], after)
		}
	}
}

// awaitBalance waits until the members have equal shares of the partitions, and know the current generation.
func (g *consumerGroup) awaitBalance() {
	g.t.Helper()
	share := groupPartitions / len(g.members)
	wait.NoError(g.t, func() error {
		for pod := range g.members {
			if partitions := g.partitionsOf(pod); len(partitions) != share {
				return fmt.Errorf("the member in %s has the partitions %v, want %d of them", pod.Name, partitions, share)
			}
		}
		return nil
	})
	time.Sleep(heartbeatTime)
}

// commit makes the member in a pod commit an offset in each of its partitions.
func (g *consumerGroup) commit(pod *sidecartest.Pod, offset int64) (err error) {
	offsets := map[int32]kgo.EpochOffset{}
	for _, partition := range g.partitionsOf(pod) {
		offsets[partition] = kgo.EpochOffset{Epoch: -1, Offset: offset}
	}
	if len(offsets) == 0 {
		return errors.New("the member has no partitions")
	}

	done := func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, failure error) {
		if failure != nil {
			err = failure
			return
		}
		for _, partition := range response.Topics[0].Partitions {
			err = errors.Join(err, kerr.ErrorForCode(partition.ErrorCode))
		}
	}
	g.members[pod].CommitOffsetsSync(g.t.Context(), map[string]map[int32]kgo.EpochOffset{g.name: offsets}, done)
	return err
}

// commitAll makes each member commit an offset in its partitions.
func (g *consumerGroup) commitAll(offset int64) {
	g.t.Helper()
	for pod := range g.members {
		if err := g.commit(pod, offset); err != nil {
			g.t.Fatalf("committing offset %d in %s: %v", offset, pod.Name, err)
		}
	}
}

// groupOffsets has an offset for each partition, or -1 if there is none.
type groupOffsets [groupPartitions]int64

func allAt(offset int64) (offsets groupOffsets) {
	for partition := range offsets {
		offsets[partition] = offset
	}
	return offsets
}

// checkOffsets returns an error unless an offset fetch with this client returns want.
func (g *consumerGroup) checkOffsets(client *kadm.Client, want groupOffsets) error {
	fetched, err := client.FetchOffsets(g.t.Context(), g.name)
	if err := errors.Join(err, fetched.Error()); err != nil {
		return fmt.Errorf("fetching the offsets of %s: %w", g.name, err)
	}

	got := allAt(-1)
	for partition, offset := range fetched[g.name] {
		got[partition] = offset.At
	}
	if got != want {
		return fmt.Errorf("the offsets of %s are %v, want %v", g.name, got, want)
	}
	return nil
}

// expectOffsets checks the group's offsets through each running sidecar.
func (g *consumerGroup) expectOffsets(want groupOffsets) {
	g.t.Helper()
	for _, pod := range g.cluster.Running() {
		client := pod.Client()
		err := g.checkOffsets(kadm.NewClient(client), want)
		client.Close()
		if err != nil {
			g.t.Fatalf("in %s, %v", pod.Name, err)
		}
	}
}

// awaitOffsetsInKafka waits until the broker has these offsets.
func (g *consumerGroup) awaitOffsetsInKafka(want groupOffsets) {
	g.t.Helper()
	if err := wait.Until(func() error { return g.checkOffsets(g.kafka, want) }); err != nil {
		g.t.Fatalf("in Kafka: %v", err)
	}
}

// commitWithoutJoining commits offsets as an assign() consumer or Kafka's reset tool does.
func (g *consumerGroup) commitWithoutJoining(client *kadm.Client, offsets groupOffsets) error {
	var request kadm.Offsets
	for partition, offset := range offsets {
		request.AddOffset(g.name, int32(partition), offset, -1)
	}
	return client.CommitAllOffsets(g.t.Context(), g.name, request)
}

// awaitCommit commits an offset in a pod without joining the group, and retries until that succeeds.
func (g *consumerGroup) awaitCommit(pod *sidecartest.Pod, offset int64) {
	g.t.Helper()
	client := pod.Client()
	defer client.Close()
	wait.NoError(g.t, func() error { return g.commitWithoutJoining(kadm.NewClient(client), allAt(offset)) })
}

// expectProtocol checks that the members have not fallen back to another protocol.
func (g *consumerGroup) expectProtocol() {
	g.t.Helper()
	client := g.cluster.Running()[0].Client()
	defer client.Close()

	listed, err := kadm.NewClient(client).ListGroupsByType(g.t.Context(), []string{g.protocol.groupType})
	if !slices.Contains(listed.Groups(), g.name) {
		g.t.Fatalf("the groups of type %s are %v (%v), want %s", g.protocol.groupType, listed.Groups(), err, g.name)
	}
}

// history returns the commits of a partition that 'groups history' prints in a pod, oldest first.
func (g *consumerGroup) history(pod *sidecartest.Pod, partition int) []group.Commit {
	g.t.Helper()
	out := pod.Output("groups", "history", g.name, "--topic", g.selection(partition),
		"--source", "sidecars", "--output", "json")
	var history lag.CommitHistory
	if err := json.Unmarshal([]byte(out), &history); err != nil || history.More > 0 {
		g.t.Fatalf("want a complete history, got %d omitted commits and %v", history.More, err)
	}
	slices.Reverse(history.Commits)
	return history.Commits
}

// selection returns the value of --topic for a partition.
func (g *consumerGroup) selection(partition int) string {
	return fmt.Sprintf("%s:%d", g.name, partition)
}
