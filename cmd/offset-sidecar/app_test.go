package main

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	produceInterval = 5 * time.Second // for one record in each partition
	maxRewind       = 100             // records

	// seekGuardTime is how long after a live seek the sidecars may acknowledge a commit without storing it.
	seekGuardTime = time.Minute
)

// application is a producer, and a group whose members process and commit its records. It checks each record and each
// starting offset that its consumers get.
type application struct {
	*consumerGroup
	consumers    map[*sidecartest.Pod]*consumer
	stopProducer func()

	mu         sync.Mutex
	partitions [groupPartitions]partitionLog
}

// consumer is the poll loop of a member.
type consumer struct {
	stop func()

	// A send on interrupt completes once the loop has polled records. The loop then calls the function, before it
	// processes them.
	interrupt chan func()
}

// partitionLog is what has happened to a partition. Its offsets are those of the next record.
type partitionLog struct {
	produced     int64
	processed    int64 // every earlier record has been, since the last rewind
	acknowledged int64 // the highest of commits since the last rewind

	isPaused  bool
	rewindTo  *int64 // set until a consumer has started there
	rewoundAt time.Time
}

// newApplication starts an application without consumers. Its group has the offset 0 in Kafka.
func newApplication(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) *application {
	a := &application{consumerGroup: newConsumerGroup(t, cluster, protocol), consumers: map[*sidecartest.Pod]*consumer{}}
	if err := a.commitWithoutJoining(a.kafka, allAt(0)); err != nil {
		t.Fatal(err)
	}

	producer := cluster.KafkaClient(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	a.stopProducer = goUntilStopped(func(ctx context.Context) { a.produce(ctx, producer) })
	t.Cleanup(func() {
		a.stopProducer()
		a.stopConsumers()
	})
	return a
}

// startApplication starts an application with a consumer in each pod, and waits until they commit.
func startApplication(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) *application {
	t.Helper()
	a := newApplication(t, cluster, protocol)
	a.startConsumers()
	a.awaitBalance()
	a.awaitProgress()
	a.expectProtocol()
	return a
}

// goUntilStopped calls run in a goroutine. stop cancels its context and waits for it.
func goUntilStopped(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

func (a *application) update(partition int, change func(*partitionLog)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change(&a.partitions[partition])
}

// produce also deletes old records, because the broker keeps them on the heap.
func (a *application) produce(ctx context.Context, producer *kgo.Client) {
	for ctx.Err() == nil {
		var records []*kgo.Record
		for partition := range int32(groupPartitions) {
			records = append(records, &kgo.Record{Topic: a.name, Partition: partition})
		}
		if err := producer.ProduceSync(context.Background(), records...).FirstErr(); err != nil {
			a.t.Errorf("producing: %v", err)
			return
		}

		for _, r := range records {
			a.update(int(r.Partition), func(p *partitionLog) { p.produced = r.Offset + 1 })
			if expired := r.Offset - 5*maxRewind; expired > 0 {
				if err := a.cluster.Kafka.DeleteRecords(a.name, r.Partition, expired); err != nil {
					a.t.Errorf("deleting old records: %v", err)
				}
			}
		}
		time.Sleep(produceInterval)
	}
}

func (a *application) startConsumer(pod *sidecartest.Pod, options ...kgo.Opt) {
	client := a.join(pod, append(options, kgo.BlockRebalanceOnPoll(), kgo.AdjustFetchOffsetsFn(a.checkStart))...)
	c := &consumer{interrupt: make(chan func())}
	c.stop = goUntilStopped(func(ctx context.Context) {
		for ctx.Err() == nil {
			records := client.PollFetches(ctx).Records()
			if len(records) > 0 {
				c.serveInterrupt()
				a.process(ctx, client, records)
			}
			client.AllowRebalance()
		}
	})
	a.consumers[pod] = c
}

func (c *consumer) serveInterrupt() {
	select {
	case call := <-c.interrupt:
		call()
	default:
	}
}

func (a *application) stopConsumer(pod *sidecartest.Pod) {
	a.consumers[pod].stop()
	delete(a.consumers, pod)
	a.leave(pod)
}

// startConsumers starts a consumer in each pod.
func (a *application) startConsumers(options ...kgo.Opt) {
	for _, pod := range a.cluster.Pods {
		a.startConsumer(pod, options...)
	}
}

func (a *application) stopConsumers() {
	for pod := range a.consumers {
		a.stopConsumer(pod)
	}
}

// whileBusy runs during while the consumer in a pod works on a batch, and so cannot give up its partitions.
func (a *application) whileBusy(pod *sidecartest.Pod, during func()) {
	a.t.Helper()
	finished := make(chan struct{})
	defer close(finished)

	select {
	case a.consumers[pod].interrupt <- func() { <-finished }:
		during()
	case <-time.After(wait.Timeout):
		a.t.Fatalf("the consumer in %s gets no records", pod.Name)
	}
}

type startOffsets = map[string]map[int32]kgo.Offset

// checkStart checks the committed offsets that a consumer has fetched after a rebalance.
func (a *application) checkStart(_ context.Context, offsets startOffsets) (startOffsets, error) {
	for partition, offset := range offsets[a.name] {
		start := offset.EpochOffset().Offset // negative if there is no commit
		a.update(int(partition), func(p *partitionLog) {
			if p.rewindTo != nil && *p.rewindTo == start {
				p.rewindTo = nil
				p.rewoundAt = time.Now()
				p.processed = start
				p.acknowledged = start
			}
			if start < p.acknowledged || start > p.processed {
				a.errorf(int(partition), "starts at %d, want at least the acknowledged %d and at most the processed %d",
					start, p.acknowledged, p.processed)
			}
		})
	}
	return offsets, nil
}

// process checks records and commits them.
func (a *application) process(ctx context.Context, client *kgo.Client, records []*kgo.Record) {
	ends := map[int]int64{}
	for _, r := range records {
		partition := int(r.Partition)
		ends[partition] = r.Offset + 1
		a.update(partition, func(p *partitionLog) {
			if p.isPaused {
				a.errorf(partition, "is paused, but record %d was delivered", r.Offset)
			}
			if r.Offset > p.processed {
				a.errorf(partition, "skips from record %d to %d", p.processed, r.Offset)
			}
			p.processed = max(p.processed, r.Offset+1)
		})
	}

	// A commit may fail during a fault. The partition's next consumer then repeats the records.
	sent := time.Now()
	if client.CommitRecords(ctx, records...) != nil {
		return
	}
	for partition, end := range ends {
		a.update(partition, func(p *partitionLog) {
			if sent.Sub(p.rewoundAt) <= seekGuardTime {
				return
			}
			p.acknowledged = max(p.acknowledged, end)
		})
	}
}

// awaitProgress waits until each partition that is not paused has a commit for a record that is produced from now on.
func (a *application) awaitProgress() {
	a.t.Helper()
	a.awaitCommits(1)
}

// awaitCommits waits until the commits of each partition that is not paused are this many records past its current end.
func (a *application) awaitCommits(pastEnd int64) {
	a.t.Helper()
	before := a.ends()
	wait.NoError(a.t, func() (err error) {
		for partition, end := range before {
			a.update(partition, func(p *partitionLog) {
				if !p.isPaused && p.acknowledged < end+pastEnd {
					err = fmt.Errorf("partition %d of %s is committed at %d, want %d",
						partition, a.name, p.acknowledged, end+pastEnd)
				}
			})
		}
		return err
	})
}

// ends returns the end offset of each partition.
func (a *application) ends() (ends groupOffsets) {
	for partition := range ends {
		a.update(partition, func(p *partitionLog) { ends[partition] = p.produced })
	}
	return ends
}

// acknowledged returns the last committed offset of each partition.
func (a *application) acknowledged() (offsets groupOffsets) {
	for partition := range offsets {
		a.update(partition, func(p *partitionLog) { offsets[partition] = p.acknowledged })
	}
	return offsets
}

// pause pauses a partition with a command in a pod. From then on, a record in that partition fails the test.
func (a *application) pause(pod *sidecartest.Pod, partition int, flags ...string) {
	a.t.Helper()
	pod.Output(append([]string{"groups", "pause", a.name, "--topic", a.selection(partition), "--execute"}, flags...)...)
	a.update(partition, func(p *partitionLog) { p.isPaused = true })
}

// resume resumes all partitions with a command in a pod.
func (a *application) resume(pod *sidecartest.Pod) {
	a.t.Helper()
	for partition := range groupPartitions {
		a.update(partition, func(p *partitionLog) { p.isPaused = false })
	}
	pod.Output("groups", "resume", a.name, "--execute")
}

// planRewind lets a consumer start a partition again, this many records before its last commit. It returns the command
// for that, without --live.
func (a *application) planRewind(partition int, records int64) (command []string) {
	var target int64
	a.update(partition, func(p *partitionLog) { target = max(p.acknowledged-records, 0) })
	a.allowRewind(partition, target)
	return []string{"groups", "seek", a.name, "--topic", a.selection(partition), "--to", fmt.Sprint(target), "--execute"}
}

// allowRewind lets a consumer start a partition again at target.
func (a *application) allowRewind(partition int, target int64) {
	a.update(partition, func(p *partitionLog) { p.rewindTo = &target })
}

// checkRewound returns an error unless consumers have started at the targets of all rewinds.
func (a *application) checkRewound() (err error) {
	for partition := range groupPartitions {
		a.update(partition, func(p *partitionLog) {
			if p.rewindTo != nil {
				err = fmt.Errorf("no consumer has started partition %d of %s at %d", partition, a.name, *p.rewindTo)
			}
		})
	}
	return err
}
