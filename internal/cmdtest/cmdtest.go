package cmdtest

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// Kafka starts an embedded broker that stops when the test ends.
func Kafka(t *testing.T, dir string, limit int64) *devkafka.Kafka {
	t.Helper()
	k, err := devkafka.Start(memnet.Net(t), loopback.Private(), dir, limit, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(k.Close)
	return k
}

// Client returns a client for a broker or a sidecar. It is closed when the test ends. On the fake clock, it makes no
// periodic commits unless options set their interval.
func Client(t *testing.T, addr string, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	defaults := []kgo.Opt{kgo.SeedBrokers(addr), kgo.Dialer(memnet.Net(t).Connect), kgo.AllowAutoTopicCreation()}
	if memnet.IsFake(t) {
		// A periodic commit waits for a join in progress with a mutex, which stops the fake clock.
		defaults = append(defaults, kgo.AutoCommitInterval(24*time.Hour))
	}
	c, err := kgo.NewClient(append(defaults, options...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// Produce writes count numbered records, the first with number from.
func Produce(t *testing.T, addr, topic string, from, count int) {
	t.Helper()
	client := Client(t, addr)
	defer client.Close()
	for i := range count {
		r := &kgo.Record{Topic: topic, Value: []byte(strconv.Itoa(from + i))}
		if err := client.ProduceSync(context.Background(), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
}

// Consume reads count records in a group, commits them and leaves.
func Consume(t *testing.T, addr, topic, group string, count int) (values []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), wait.Timeout)
	defer cancel()
	client := Client(t, addr, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	for len(values) < count {
		fetches := client.PollRecords(ctx, count-len(values))
		if err := fetches.Err(); err != nil {
			t.Fatalf("consumed %d of %d records: %v", len(values), count, err)
		}
		fetches.EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	if err := client.CommitUncommittedOffsets(ctx); err != nil {
		t.Fatal(err)
	}
	if err := client.LeaveGroupContext(ctx); err != nil {
		t.Fatal(err)
	}
	client.Close()
	return values
}

// CommitAndFetch commits an offset without joining the group, and checks that it can be fetched.
func CommitAndFetch(t *testing.T, addr, group, topic string, offset int64, opts ...kgo.Opt) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), wait.Timeout)
	defer cancel()
	client := Client(t, addr, append(opts, kgo.MaxVersions(kversion.V3_0_0()))...) // topics by name
	defer client.Close()
	commit := kmsg.NewPtrOffsetCommitRequest()
	commit.Group, commit.Generation = group, -1
	commit.Topics = []kmsg.OffsetCommitRequestTopic{
		{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}}},
	}
	committed, err := commit.RequestWith(ctx, client)
	if err != nil {
		t.Fatalf("committing: %v", err)
	}
	if err := kerr.ErrorForCode(committed.Topics[0].Partitions[0].ErrorCode); err != nil {
		t.Fatalf("committing: %v", err)
	}
	fetch := kmsg.NewPtrOffsetFetchRequest()
	fetch.Group = group
	fetch.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0}}}
	fetched, err := fetch.RequestWith(ctx, client)
	if err != nil {
		t.Fatalf("fetching: %v", err)
	}
	if p := fetched.Groups[0].Topics[0].Partitions[0]; p.ErrorCode != 0 || p.Offset != offset {
		t.Errorf("fetched %+v, want offset %d", p, offset)
	}
}

// HTTP returns an HTTP client on the test's network.
func HTTP(t *testing.T) *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: memnet.Net(t).Connect, DisableKeepAlives: true}}
}

// GetJSON decodes the response to a GET request into into, and returns the status code.
func GetJSON(t *testing.T, url string, into any) int {
	t.Helper()
	resp, err := HTTP(t).Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(body, into); err != nil {
		t.Fatalf("%v: %s", err, body)
	}
	return resp.StatusCode
}

// File writes a temporary file and returns its path.
func File(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// ClosedAddr is an address on which nothing listens. A port that a test has just closed would not do, because the
// kernel may give it to a sidecar of another test.
const ClosedAddr = "127.0.0.1:1"

// Commit commits offset in both partitions of a topic for each group.
func Commit(t *testing.T, addr, topic string, offset int64, groups ...string) {
	t.Helper()
	admin := kadm.NewClient(Client(t, addr))
	for _, group := range groups {
		offsets := kadm.Offsets{}
		for partition := range int32(2) {
			offsets.Add(kadm.Offset{Topic: topic, Partition: partition, At: offset, LeaderEpoch: -1, Metadata: "m"})
		}
		if err := admin.CommitAllOffsets(context.Background(), group, offsets); err != nil {
			t.Fatal(err)
		}
	}
}

// FillTopic writes some records to each partition of a new topic.
func FillTopic(t *testing.T, addr, topic string) {
	t.Helper()
	client := Client(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for i := range int32(4 * 10) {
		if err := client.ProduceSync(context.Background(), &kgo.Record{Topic: topic, Partition: i % 4}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
}

// FakeKafka starts a plain kfake broker with the topic t, which stops when the test ends. opts take precedence.
func FakeKafka(t *testing.T, opts ...kfake.Opt) *kfake.Cluster {
	t.Helper()
	defaults := []kfake.Opt{kfake.NumBrokers(1), kfake.SeedTopics(1, "t"), kfake.ListenFn(memnet.Net(t).Listen)}
	kafka, err := kfake.NewCluster(append(defaults, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(kafka.Close)
	return kafka
}

// AssertLacks checks that text contains none of the wrong strings.
func AssertLacks(t *testing.T, text string, wrong ...string) {
	t.Helper()
	for _, w := range wrong {
		if strings.Contains(text, w) {
			t.Errorf("unexpected %q in:\n%s", w, text)
		}
	}
}
