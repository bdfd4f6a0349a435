package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// kafkaWithOffsets starts a broker with a one-partition __consumer_offsets and ten records in topic t.
func kafkaWithOffsets(t *testing.T) *devkafka.Kafka {
	t.Helper()
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	for _, name := range []string{topic.Name, "t"} {
		if err := kafka.Cluster.CreateTopic(name, 1, nil); err != nil {
			t.Fatal(err)
		}
	}
	cmdtest.Produce(t, kafka.Addrs()[0], "t", 0, 10)
	return kafka
}

// formatRecord returns a readable form of an offsets topic record.
func formatRecord(r *kgo.Record) string {
	var key kmsg.OffsetCommitKey
	var group kmsg.GroupMetadataKey
	var value kmsg.OffsetCommitValue
	switch {
	case r.Topic != topic.Name:
		return r.Topic + " " + string(r.Value)
	case r.Key[1] == 2 && group.ReadFrom(r.Key) == nil:
		return fmt.Sprintf("group %s, deleted %v", group.Group, r.Value == nil)
	case key.ReadFrom(r.Key) == nil && r.Value == nil:
		return key.Group + " deletes " + key.Topic
	case value.ReadFrom(r.Value) == nil:
		return fmt.Sprintf("%s commits %s at %d", key.Group, key.Topic, value.Offset)
	}
	return "unreadable"
}

// awaitRecords polls until all wanted records have arrived. It returns the position and timestamp of each record
// received, and its content.
func awaitRecords(t *testing.T, reader *kgo.Client, want ...string) (stamps, contents []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()
	for len(want) > 0 {
		fetches := reader.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("waiting for %q: %v", want, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			want = slices.DeleteFunc(want, func(w string) bool { return w == formatRecord(r) })
			stamps = append(stamps, fmt.Sprintf("%d/%d at %d", r.Partition, r.Offset, r.Timestamp.UnixMilli()))
			contents = append(contents, formatRecord(r))
		})
	}
	return stamps, contents
}

func topicsAt(t *testing.T, addr string, names ...string) kadm.TopicDetails {
	t.Helper()
	client := cmdtest.Client(t, addr)
	defer client.Close()
	all, err := kadm.NewClient(client).ListTopicsWithInternal(t.Context(), names...)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// positions returns a group's offsets, by topic.
func positions(t *testing.T, addr, group string) string {
	t.Helper()
	client := cmdtest.Client(t, addr, kgo.MaxVersions(kversion.V3_0_0()))
	defer client.Close()
	all, _ := kadm.NewClient(client).FetchOffsets(t.Context(), group) // the embedded broker rejects unknown groups
	var each []string
	for _, o := range all.Sorted() {
		each = append(each, fmt.Sprint(o.Topic, " ", o.At))
	}
	return strings.Join(each, ", ")
}

func TestOneConsumerReadsOffsetsTopicAndOtherTopics(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := kafkaWithOffsets(t)
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off")
		for i, versions := range []*kversion.Versions{kversion.V0_11_0(), kversion.V2_4_0(), kversion.V2_8_0(), kversion.Stable()} {
			group := fmt.Sprint("g", i)
			reader := cmdtest.Client(t, s.Addr(), kgo.MaxVersions(versions), kgo.ConsumeTopics("t"),
				kgo.FetchMaxWait(50*time.Millisecond), kgo.MetadataMinAge(10*time.Millisecond))
			awaitRecords(t, reader, "t 9")
			reader.AddConsumeTopics(topic.Name) // within the upstream's fetch session
			cmdtest.CommitAndFetch(t, s.Addr(), group, "t", 3)
			awaitRecords(t, reader, group+" commits t at 3")
			large := strings.Repeat(group, 100_000) // large enough to be spliced
			if err := cmdtest.Client(t, s.Addr(), kgo.ProducerBatchCompression(kgo.NoCompression())).ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte(large)}).FirstErr(); err != nil {
				t.Fatal(err)
			}
			if _, err := kadm.NewClient(cmdtest.Client(t, s.Addr())).DeleteGroup(t.Context(), group); err != nil {
				t.Fatal(err)
			}
			awaitRecords(t, reader, "t "+large, group+" deletes t", "group "+group+", deleted true")
			reader.Close()
		}
	})
}

func TestOffsetsTopicSettingExposesUpstreamTopic(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := kafkaWithOffsets(t)
		for source, want := range map[string]int{"sidecar": 50, "upstream": 1} {
			_, s := run(t, t.TempDir(), kafka.Addrs(), "--offsets-topic", source, "--upstream-offsets", "off")
			for _, names := range [][]string{nil, {topic.Name}, {"t", topic.Name}} {
				if all := topicsAt(t, s.Addr(), names...); len(all[topic.Name].Partitions) != want || all.Has("t") == (len(names) == 1) {
					t.Errorf("--offsets-topic %s, requested %v: %v", source, names, all)
				}
			}
		}
	})
}

// The reader's group is new, and no broker can be asked for its offsets.
func TestOffsetsTopicIsReadableWhileBrokersAreDown(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka, dir := kafkaWithOffsets(t), t.TempDir()
		i, s := run(t, dir, kafka.Addrs(), "--max-drain", "100ms")
		cmdtest.CommitAndFetch(t, s.Addr(), "g", "t", 3)
		before, addrs := topicsAt(t, s.Addr()), kafka.Addrs()
		kafka.Close()
		i.Stop(t)
		_, s = run(t, dir, addrs, "--max-drain", "100ms")
		if now := topicsAt(t, s.Addr()); now[topic.Name].ID != before[topic.Name].ID || now["t"].ID != before["t"].ID || len(now["t"].Partitions) != 1 {
			t.Errorf("topics are %v, want %v", now, before)
		}
		reader := cmdtest.Client(t, s.Addr(), kgo.ConsumerGroup("reader"), kgo.ConsumeTopics(topic.Name))
		awaitRecords(t, reader, "g commits t at 3", "group reader, deleted false")
		cmdtest.CommitAndFetch(t, s.Addr(), "g", "t", 4, asCommand)
		awaitRecords(t, reader, "g commits t at 4")
		if err := reader.CommitUncommittedOffsets(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestEverySidecarServesTheSameOffsetsTopic(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := kafkaWithOffsets(t)
		_, first := run(t, t.TempDir(), kafka.Addrs(), "--cluster", "log", "--upstream-offsets", "off")
		all := []*daemon.Sidecar{first}
		for _, kind := range []string{"--data-dir=" + t.TempDir(), "--role=client"} {
			s := start(t, nil, ephemeral("run", kind, "--upstream", kafka.Addrs()[0], "--cluster", "log",
				"--upstream-offsets", "off", "--join", first.Status().Gossip, "--max-drain", "100ms")...).Sidecar(t)
			cmdtest.CommitAndFetch(t, s.Addr(), "my-group", "t", int64(len(all)))
			all = append(all, s)
		}
		if _, err := kadm.NewClient(cmdtest.Client(t, first.Addr())).DeleteGroup(t.Context(), "my-group"); err != nil {
			t.Fatal(err)
		}
		const last = "group my-group, deleted true"
		written := []string{"my-group commits t at 1", "my-group commits t at 2", "my-group deletes t", last}
		var want []string
		for i, s := range all {
			got, contents := awaitRecords(t, cmdtest.Client(t, s.Addr(), kgo.ConsumeTopics(topic.Name)), last)
			// A commit is written again if the client retries it after a timeout.
			if contents = slices.Compact(contents); !slices.Equal(contents, written) {
				t.Errorf("sidecar %d shows %q, want %q", i, contents, written)
			}
			if got = append(got, topicsAt(t, s.Addr())[topic.Name].ID.String()); i == 0 {
				want = got
			}
			if !strings.HasPrefix(got[0], "12/0 ") || !slices.Equal(got, want) {
				t.Errorf("sidecar %d shows %v, the first %v", i, got, want)
			}
		}
	})
}

func TestCommitsForOffsetsTopicAreNotMirrored(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"mirror", "passthrough"} {
		memnet.Run(t, mode, func(t *testing.T) {
			kafka := kafkaWithOffsets(t)
			upstream := kafka.Addrs()[0]
			cmdtest.CommitAndFetch(t, upstream, "g", topic.Name, 777)
			_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", mode, "--mirror-every", "10ms")
			has := func(addr, want string) {
				t.Helper()
				wait.For(t, want, func() bool { return positions(t, addr, "g") == want })
			}
			cmdtest.CommitAndFetch(t, s.Addr(), "g", "t", 1)
			has(s.Addr(), "t 1")
			cmdtest.CommitAndFetch(t, s.Addr(), "g", topic.Name, 4)
			for i, command := range map[string][]string{"mirror": {"handover", "adopt"}, "passthrough": {"adopt", "handover"}}[mode] {
				both := kadm.Offsets{}
				both.AddOffset("t", 0, int64(2+i), -1)
				both.AddOffset(topic.Name, 0, int64(5+i), -1)
				if err := kadm.NewClient(cmdtest.Client(t, s.Addr())).CommitAllOffsets(t.Context(), "g", both); err != nil {
					t.Fatal(err)
				}
				has(upstream, fmt.Sprintf("__consumer_offsets 777, t %d", 2+i))
				if code, out, errs := call(t, nil, command, "g", "--execute", "--bootstrap", s.Addr()); code != 0 {
					t.Fatalf("%s: %d %s %s", command, code, out, errs)
				}
				has(s.Addr(), fmt.Sprintf("__consumer_offsets %d, t %d", 5+i, 2+i))
				has(upstream, fmt.Sprintf("__consumer_offsets 777, t %d", 2+i))
			}
		})
	}
}

func TestUpstreamGroupStoresOnlyOffsetsTopicCommitsLocally(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka, dir := kafkaWithOffsets(t), t.TempDir()
		cmdtest.CommitAndFetch(t, kafka.Addrs()[0], "g", topic.Name, 777)
		i, s := run(t, dir, kafka.Addrs(), "--upstream-offsets", "passthrough", "--max-drain", "100ms")
		for _, group := range []string{"g", "deleted"} {
			cmdtest.CommitAndFetch(t, s.Addr(), group, "t", 1)
			cmdtest.CommitAndFetch(t, s.Addr(), group, topic.Name, 4)
		}
		client, all := cmdtest.Client(t, s.Addr()), &kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{{Group: "g", MemberEpoch: -1}}}
		if byID, err := all.RequestWith(t.Context(), client.SeedBrokers()[0]); err != nil || byID.Version < 10 || len(byID.Groups[0].Topics) != 2 {
			t.Errorf("by topic ids: %+v, %v", byID, err)
		}
		if _, err := kadm.NewClient(client).DeleteGroup(t.Context(), "deleted"); err != nil || positions(t, s.Addr(), "deleted") != "" {
			t.Errorf("a deleted group has %q: %v", positions(t, s.Addr(), "deleted"), err)
		}
		i.Stop(t)
		_, s = run(t, dir, kafka.Addrs(), "--upstream-offsets", "passthrough", "--offsets-topic", "upstream")
		if got := positions(t, s.Addr(), "g"); got != "__consumer_offsets 777, t 1" {
			t.Errorf("with the other setting the group has %q", got)
		}
	})
}

func TestInspectingOffsetsTopicReaderImportsNothing(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := kafkaWithOffsets(t)
		_, s := run(t, t.TempDir(), kafka.Addrs())
		cmdtest.CommitAndFetch(t, s.Addr(), "g", topic.Name, 4)
		for offset := range int64(2) {
			cmdtest.CommitAndFetch(t, kafka.Addrs()[0], "g", "t", offset)
			if got := positions(t, s.Addr(), "g"); got != fmt.Sprint("__consumer_offsets 4, t ", offset) {
				t.Errorf("after an upstream commit of %d: %q", offset, got)
			}
		}
	})
}

func TestWithoutBrokersTheTopicsInUseAreListed(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := kafkaWithOffsets(t)
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off")
		topicsAt(t, s.Addr()) // cache a full list; the sidecar never returns a partial one, which would hide topics
		if err := kafka.Cluster.CreateTopic("u", 1, nil); err != nil {
			t.Fatal(err)
		}
		cmdtest.CommitAndFetch(t, s.Addr(), "g", "u", 3)
		kafka.Close()
		if got := topicsAt(t, s.Addr()).Names(); !slices.Equal(got, []string{topic.Name, "t", "u"}) {
			t.Errorf("the topics are %v", got)
		}
	})
}
