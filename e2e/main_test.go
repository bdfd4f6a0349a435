//go:build e2e

package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// long reports whether to run the slowest tests, and the long forms of the others.
var long = os.Getenv("E2E_LONG") != ""

// direct reports whether tests that can do without a sidecar should connect their clients to Kafka.
var direct = os.Getenv("E2E_DIRECT") != ""

// Main runs a package's tests, and then stops the brokers that they share. Call it from TestMain.
func Main(m *testing.M) {
	flag.Parse()
	if long { // the long forms are heavy, and check limits on time
		if err := flag.Set("test.parallel", "1"); err != nil {
			panic(err)
		}
	}
	m.Run()
	for _, k := range shared.clusters {
		k.Stop()
	}
	lab.Cleanup()
}

// shared holds the Kafka clusters that the tests of a package share, because starting one takes ten seconds.
var shared = struct {
	sync.Mutex
	clusters map[string]*lab.Kafka // by configuration
}{clusters: map[string]*lab.Kafka{}}

// usualKafka returns the configuration that most tests use.
func usualKafka(version string, brokers int) lab.KafkaConfig {
	// Brokers close idle connections after 5s, so that every test checks that clients are not affected.
	props := map[string]string{"connections.max.idle.ms": "5000"}
	if version == lab.Newest && brokers == 1 { // allow everything unless a test creates an ACL
		props["authorizer.class.name"] = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
		props["allow.everyone.if.no.acl.found"] = "true"
		props["group.consumer.session.timeout.ms"] = fmt.Sprint(longSession.Milliseconds())
		props["group.consumer.max.session.timeout.ms"] = fmt.Sprint(longSession.Milliseconds())
		if !long { // with the default, each KIP-848 rebalance upstream takes 5s
			props["group.consumer.heartbeat.interval.ms"] = "1000"
			props["group.consumer.min.heartbeat.interval.ms"] = "1000"
		}
	}
	return lab.KafkaConfig{Version: version, Brokers: brokers, Props: props}
}

// sharedKafka returns the package's broker of the given version. A test that stops it needs ownKafka instead.
func sharedKafka(t *testing.T, version string) *lab.Kafka {
	t.Helper()
	config := usualKafka(version, 1)
	// A busy machine must not make the broker look dead.
	config.Props["broker.session.timeout.ms"], config.Props["zookeeper.session.timeout.ms"] = "60000", "10000"
	return shareKafka(t, config)
}

// liveKafka returns the package's broker for live groups. Unlike that of sharedKafka, it keeps idle connections open.
func liveKafka(t *testing.T) *lab.Kafka {
	t.Helper()
	return shareKafka(t, lab.KafkaConfig{Props: map[string]string{"broker.session.timeout.ms": "60000"}})
}

// threeBrokers returns the package's cluster of three brokers, all running. Its tests stop brokers, so they must not
// be parallel.
func threeBrokers(t *testing.T) *lab.Kafka {
	t.Helper()
	k := shareKafka(t, usualKafka(lab.Newest, 3))
	restoreBrokers(t, k)
	return k
}

// shareKafka returns the package's cluster with this configuration, and starts it if there is none.
func shareKafka(t *testing.T, config lab.KafkaConfig) *lab.Kafka {
	t.Helper()
	shared.Lock()
	defer shared.Unlock()
	key := fmt.Sprint(config)
	k := shared.clusters[key]
	if k == nil {
		var err error
		config.Dir = tempDir(t, "kafka")
		k, err = lab.StartKafka(config)
		check(t, err)
		shared.clusters[key] = k
		loadCoordinator(t, k)
	}
	t.Cleanup(func() { logBrokersOnFailure(t, k) })
	return k
}

// ownKafka starts a broker like that of sharedKafka, which the test may stop or change as it likes.
func ownKafka(t *testing.T, version string) *lab.Kafka {
	t.Helper()
	k := dedicatedKafka(t, usualKafka(version, 1))
	loadCoordinator(t, k)
	return k
}

// loadCoordinator makes a new cluster create and load __consumer_offsets, so that no test depends on an earlier one.
func loadCoordinator(t *testing.T, k *lab.Kafka) {
	t.Helper()
	adm := newAdmin(t, k.Addrs())
	for _, group := range []string{"a", "b", "c", "d", "e"} { // one in each partition
		wait.NoError(t, func() error { return verifyOffset(t, adm, group, "", -1) })
	}
}

// clusterName returns the default --cluster of a test's sidecars. Tests that share a broker need different names.
func clusterName(t *testing.T) string {
	test, _, _ := strings.Cut(t.Name(), "/")
	return fmt.Sprintf("test-%08x", crc32.ChecksumIEEE([]byte(test)))
}

// dedicatedKafka starts a cluster that is stopped when the test ends.
func dedicatedKafka(t *testing.T, config lab.KafkaConfig) *lab.Kafka {
	t.Helper()
	config.Dir = tempDir(t, "kafka")
	k, err := lab.StartKafka(config)
	check(t, err)
	t.Cleanup(func() {
		logBrokersOnFailure(t, k)
		k.Stop()
	})
	return k
}

// longOnly skips the test unless E2E_LONG is set.
func longOnly(t *testing.T, why string) {
	t.Helper()
	if !long {
		t.Skip("E2E_LONG is not set: " + why)
	}
}

// logBrokersOnFailure logs the brokers' last output if the test has failed.
func logBrokersOnFailure(t *testing.T, k *lab.Kafka) {
	t.Helper()
	if t.Failed() {
		for _, b := range k.Brokers {
			t.Logf("last lines of broker %d:\n%s", b.ID, b.Tail(10))
		}
	}
}

// restoreBrokers restarts the brokers that have exited.
func restoreBrokers(t *testing.T, k *lab.Kafka) {
	t.Helper()
	check(t, k.Restore())
}

// tempDir returns a new directory. Unlike t.TempDir it outlives the test, as the shared clusters do.
func tempDir(t *testing.T, name string) string {
	t.Helper()
	d, err := lab.TempDir(name)
	check(t, err)
	return d
}

// startSidecar starts a sidecar in front of k and waits until it knows all brokers.
func startSidecar(t *testing.T, k *lab.Kafka, args ...string) *lab.Sidecar {
	t.Helper()
	s := newSidecar(t, k.Addrs(), args...)
	check(t, s.Up())
	wait.NoError(t, func() error { // "ready" does not wait for upstream metadata
		meta, err := fetchMetadata(s.Addr(), "")
		if err == nil && len(meta.Brokers) != len(k.Brokers) {
			err = fmt.Errorf("the sidecar lists %d brokers", len(meta.Brokers))
		}
		return err
	})
	return s
}

// newSidecar configures a sidecar without starting it. When the test ends, the sidecar is killed, and its log is
// shown if the test failed.
func newSidecar(t *testing.T, upstream string, args ...string) *lab.Sidecar {
	t.Helper()
	s := &lab.Sidecar{Upstream: upstream, Dir: tempDir(t, "data"),
		Args: append([]string{"--cluster", clusterName(t), "--group-initial-rebalance-delay", "0s",
			"--max-drain", "2s"}, args...)}
	t.Cleanup(func() {
		if s.Process == nil {
			return
		}
		s.Kill()
		if t.Failed() {
			t.Logf("last lines of the sidecar:\n%s", s.Tail(60))
		}
	})
	return s
}

// check fails the test immediately if err is not nil.
func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// waitContext returns a context that ends after wait.Timeout, or with the test.
func waitContext(t *testing.T) context.Context { return timeoutCtx(t, wait.Timeout) }

// timeoutCtx returns a context for one attempt that may well fail. It ends after d, or with the test.
func timeoutCtx(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// newClient returns a franz-go client that is closed when the test ends.
func newClient(t *testing.T, addr string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(strings.Split(addr, ",")...),
		kgo.MetadataMinAge(100 * time.Millisecond)}, opts...)...)
	check(t, err)
	t.Cleanup(cl.CloseAllowingRebalance)
	return cl
}

func newAdmin(t *testing.T, addr string, opts ...kgo.Opt) *kadm.Client {
	t.Helper()
	return kadm.NewClient(newClient(t, addr, opts...))
}

// createTopic creates a topic, waits until all running brokers know its leaders, and returns its name.
func createTopic(t *testing.T, k *lab.Kafka, name string, partitions int32) string {
	t.Helper()
	adm := newAdmin(t, k.Addrs())
	_, err := adm.CreateTopic(waitContext(t), partitions, -1, nil, name)
	check(t, err)
	wait.NoError(t, func() error {
		for _, b := range k.Brokers {
			if !b.Alive() {
				continue
			}
			cl, err := kgo.NewClient(kgo.SeedBrokers(b.Addr()))
			if err != nil {
				return err
			}
			topics, err := kadm.NewClient(cl).ListTopics(waitContext(t), name)
			cl.Close()
			if err != nil {
				return err
			}
			if err := topics.Error(); err != nil {
				return err
			}
			for _, p := range topics[name].Partitions {
				if p.Leader < 0 {
					return errors.New("a partition has no leader yet")
				}
			}
		}
		return nil
	})
	return name
}

// produce writes the keys k<from> to k<to-1>, spread over the partitions.
func produce(t *testing.T, addr, topic string, from, to int) {
	t.Helper()
	cl := newClient(t, addr, kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression())) // not every client supports snappy
	var rs []*kgo.Record
	for i := from; i < to; i++ {
		rs = append(rs, &kgo.Record{Topic: topic, Key: fmt.Appendf(nil, "k%d", i), Value: fmt.Appendf(nil, "v%d", i)})
	}
	check(t, cl.ProduceSync(waitContext(t), rs...).FirstErr())
	cl.Close()
}

// waitCaughtUp waits until the group has committed the end offset of every partition of the topic.
func waitCaughtUp(t *testing.T, adm *kadm.Client, group, topic string) {
	t.Helper()
	wait.NoError(t, func() error { return caughtUp(t, adm, group, topic) })
}

// caughtUp returns an error unless a group has committed the end offsets of a topic.
func caughtUp(t *testing.T, adm *kadm.Client, group, topic string) error {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	ends, err := adm.ListEndOffsets(ctx, topic)
	if err != nil {
		return err
	}
	committed, err := adm.FetchOffsets(ctx, group)
	if err != nil {
		return err
	}
	for p, end := range ends[topic] {
		if end.Err != nil {
			return end.Err
		}
		if have, ok := committed.Lookup(topic, p); end.Offset > 0 && (!ok || have.At != end.Offset) {
			return fmt.Errorf("group %s has committed %d of %d in %s/%d", group, have.At, end.Offset, topic, p)
		}
	}
	return nil
}

// runPhase runs test on all cases at once, as subtests of phase, and returns the cases that passed.
func runPhase[T any](t *testing.T, phase string, cases map[string]T, test func(t *testing.T, c T)) (passed map[string]T) {
	t.Helper()
	t.Run(phase, func(t *testing.T) {
		passed = runEach(t, cases, len(cases), func(t *testing.T, _ string, c T) { test(t, c) })
	})
	return passed
}

// runEach runs test as a subtest for each case, up to limit at a time, and returns the cases that passed. It does not
// use t.Parallel, so that the flag -parallel counts whole tests.
func runEach[T any](t *testing.T, cases map[string]T, limit int, test func(*testing.T, string, T)) map[string]T {
	var mu sync.Mutex
	var subtests sync.WaitGroup
	passed, running := map[string]T{}, make(chan struct{}, limit)
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		running <- struct{}{}
		subtests.Go(func() {
			defer func() { <-running }()
			if t.Run(name, func(t *testing.T) { test(t, name, cases[name]) }) {
				mu.Lock()
				defer mu.Unlock()
				passed[name] = cases[name]
			}
		})
	}
	subtests.Wait()
	return passed
}

func TestMain(m *testing.M) { Main(m) }
