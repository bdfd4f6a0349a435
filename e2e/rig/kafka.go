package rig

import (
	"fmt"
	"sync"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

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
		props["group.consumer.session.timeout.ms"] = fmt.Sprint(LongSession.Milliseconds())
		props["group.consumer.max.session.timeout.ms"] = fmt.Sprint(LongSession.Milliseconds())
		if !Long { // with the default, each KIP-848 rebalance upstream takes 5s
			props["group.consumer.heartbeat.interval.ms"] = "1000"
			props["group.consumer.min.heartbeat.interval.ms"] = "1000"
		}
	}
	return lab.KafkaConfig{Version: version, Brokers: brokers, Props: props}
}

// SharedKafka returns the package's broker of the given version. A test that stops it needs OwnKafka instead.
func SharedKafka(t *testing.T, version string) *lab.Kafka {
	t.Helper()
	config := usualKafka(version, 1)
	// A busy machine must not make the broker look dead.
	config.Props["broker.session.timeout.ms"], config.Props["zookeeper.session.timeout.ms"] = "60000", "10000"
	return shareKafka(t, config)
}

// SharedLiveKafka returns the package's broker for live groups. It keeps idle connections open.
func SharedLiveKafka(t *testing.T) *lab.Kafka {
	t.Helper()
	return shareKafka(t, lab.KafkaConfig{Props: map[string]string{"broker.session.timeout.ms": "60000"}})
}

// ThreeBrokers returns the package's cluster of three brokers, all running. Its tests stop brokers, so they must not
// be parallel.
func ThreeBrokers(t *testing.T) *lab.Kafka {
	t.Helper()
	k := shareKafka(t, usualKafka(lab.Newest, 3))
	RestoreBrokers(t, k)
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
		config.Dir = TempDir(t, "kafka")
		k, err = lab.StartKafka(config)
		Check(t, err)
		shared.clusters[key] = k
		loadCoordinator(t, k)
	}
	t.Cleanup(func() { logBrokersOnFailure(t, k) })
	return k
}

// OwnKafka starts a broker like that of SharedKafka, which the test may stop or change as it likes.
func OwnKafka(t *testing.T, version string) *lab.Kafka {
	t.Helper()
	k := OwnKafkaWith(t, usualKafka(version, 1))
	loadCoordinator(t, k)
	return k
}

// loadCoordinator makes a new cluster create and load __consumer_offsets, so that no test depends on an earlier one.
func loadCoordinator(t *testing.T, k *lab.Kafka) {
	t.Helper()
	adm := NewAdmin(t, k.Addrs())
	for _, group := range []string{"a", "b", "c", "d", "e"} { // one in each partition
		wait.NoError(t, func() error { return VerifyOffset(t, adm, group, "", -1) })
	}
}

// OwnKafkaWith starts a cluster that is stopped when the test ends.
func OwnKafkaWith(t *testing.T, config lab.KafkaConfig) *lab.Kafka {
	t.Helper()
	config.Dir = TempDir(t, "kafka")
	k, err := lab.StartKafka(config)
	Check(t, err)
	t.Cleanup(func() {
		logBrokersOnFailure(t, k)
		k.Stop()
	})
	return k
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

// RestoreBrokers restarts the brokers that have exited.
func RestoreBrokers(t *testing.T, k *lab.Kafka) {
	t.Helper()
	Check(t, k.Restore())
}
