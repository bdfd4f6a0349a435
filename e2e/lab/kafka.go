package lab

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Newest and Oldest are the Kafka versions that most tests run; the oldest needs ZooKeeper.
const (
	Newest = "4.4.0"
	Oldest = "2.8.2"
)

// KafkaConfig describes a Kafka cluster on loopback.
type KafkaConfig struct {
	Version    string            // defaults to Newest
	Brokers    int               // defaults to 1; ids start at 1
	Listen     netip.AddrPort    // the address of a single broker; defaults to a free port on loopback
	Namespaces []*Namespace      // one for each broker to run in; they all listen on SecurePort, if it is set
	Dir        string            // for data and logs
	Props      map[string]string // extra broker properties
	ClassPath  string            // added to the brokers' class path
	Feature    string            // a feature to downgrade, as NAME=LEVEL
	Heap       string            // defaults to 512m, or 320m each for several brokers
	Defaults   bool              // keep Kafka's own values for the settings in shortcuts
	Tuned      bool              // use the full JIT compiler and G1, for benchmarks
	SecurePort int               // adds SASL_SSL listeners on localhost from this port on; configure them in Props
	SASLPort   int               // adds SASL_PLAINTEXT listeners from this port on, one per broker; configure them in Props
	Redpanda   bool              // put a Redpanda stand-in in front of the brokers; Addrs returns its address
}

// Kafka is a running cluster. Its brokers may be stopped and started one by one.
type Kafka struct {
	Brokers []*Broker

	config    KafkaConfig
	paths     Paths
	base      int
	zk        *Process
	clusterID string // for KRaft
	redpanda  *Redpanda
}

// Broker is one broker of a cluster. Process is nil until its first start.
type Broker struct {
	ID   int
	Port int
	*Process

	kafka *Kafka
}

// spareBrokers is how many brokers Add can add to a cluster. Their ports are reserved at the start.
const spareBrokers = 1

// StartKafka starts the brokers and waits until they know each other.
func StartKafka(c KafkaConfig) (*Kafka, error) {
	paths, err := Setup()
	if err != nil {
		return nil, err
	}
	if c.Version == "" {
		c.Version = Newest
	}
	if c.Version != Newest && c.Version != Oldest { // Setup has installed these two
		if _, err := Install("kafka-" + c.Version); err != nil {
			return nil, err
		}
	}
	c.Brokers = max(c.Brokers, 1)
	if c.Heap == "" && c.Brokers > 1 {
		c.Heap = "320m"
	} else if c.Heap == "" {
		c.Heap = "512m"
	}
	base, err := loopback.Reserve(2 * (c.Brokers + spareBrokers))
	if err != nil {
		return nil, err
	}
	if c.Listen.IsValid() {
		base = int(c.Listen.Port())
	}
	k := &Kafka{config: c, paths: paths, base: base, clusterID: "b2Zmc2V0LXNpZGVjYXItZQ"}
	if c.Version == Oldest {
		if err := k.startZooKeeper(); err != nil {
			return nil, err
		}
	}
	for id := 1; id <= c.Brokers; id++ {
		b := k.broker(id)
		k.Brokers = append(k.Brokers, b)
		if err := b.Start(); err != nil {
			k.Stop()
			return nil, err
		}
	}
	if err := k.Ready(); err != nil {
		err = fmt.Errorf("starting Kafka: %w\n%s", err, k.Brokers[0].Tail(40))
		k.Stop()
		return nil, err
	}
	if c.Redpanda {
		if k.redpanda, err = StartRedpanda(k.Brokers[0].Addr()); err != nil {
			k.Stop()
			return nil, err
		}
	}
	return k, nil
}

// Recreate replaces a KRaft cluster with an empty one on the same ports. Its brokers must have exited.
func (k *Kafka) Recreate(clusterID string) error {
	if err := os.RemoveAll(k.config.Dir); err != nil {
		return err
	}
	k.clusterID = clusterID
	return k.Restore()
}

func (k *Kafka) broker(id int) *Broker {
	return &Broker{ID: id, Port: k.base + 2*(id-1), kafka: k}
}

// Add starts one more broker and waits until the others know it.
func (k *Kafka) Add() (*Broker, error) {
	b := k.broker(len(k.Brokers) + 1)
	if b.ID > k.config.Brokers+spareBrokers {
		return nil, fmt.Errorf("no ports are reserved for broker %d", b.ID)
	}
	k.Brokers = append(k.Brokers, b)
	if err := b.Start(); err != nil {
		return nil, err
	}
	return b, k.Ready()
}

// Addr returns the broker's address.
func (b *Broker) Addr() string {
	if listen := b.kafka.config.Listen; listen.IsValid() {
		return listen.String()
	}
	return fmt.Sprintf("%s:%d", b.host("127.0.0.1"), b.Port)
}

// Namespace returns the broker's network namespace, or nil.
func (b *Broker) Namespace() *Namespace {
	if all := b.kafka.config.Namespaces; b.ID <= len(all) {
		return all[b.ID-1]
	}
	return nil
}

// host returns the address of the broker's namespace, or else loopback.
func (b *Broker) host(loopback string) string {
	if ns := b.Namespace(); ns != nil {
		return ns.Host
	}
	return loopback
}

// Addrs returns the cluster's comma-separated bootstrap list.
func (k *Kafka) Addrs() string {
	if k.redpanda != nil {
		return k.redpanda.Addr()
	}
	var all []string
	for _, b := range k.Brokers {
		all = append(all, b.Addr())
	}
	return strings.Join(all, ",")
}

// Start starts the broker. A restart uses the same port and directory.
func (b *Broker) Start() error {
	k := b.kafka
	dir := filepath.Join(k.config.Dir, fmt.Sprint(b.ID))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	file := filepath.Join(k.config.Dir, fmt.Sprintf("%d.properties", b.ID))
	if err := os.WriteFile(file, k.properties(b, dir), 0o644); err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(dir, "meta.properties")); err != nil && k.config.Version != Oldest {
		args := k.paths.Java(k.config.Version, "128m", "kafka.tools.StorageTool", "format", "-t", k.clusterID, "-c", file)
		if k.config.Feature != "" {
			args = append(args, "--feature", k.config.Feature)
		}
		if b.ID > k.config.Brokers { // an added broker is not a controller
			args = append(args, "--no-initial-controllers")
		}
		if _, err := Run(nil, "java", args...); err != nil {
			return err
		}
	}
	args := k.paths.Java(k.config.Version, k.config.Heap, "kafka.Kafka", file)
	if k.config.Tuned {
		args = k.paths.java(k.config.Version, k.config.Heap, []string{"-XX:+UseG1GC"}, []string{"kafka.Kafka", file})
	}
	if k.config.ClassPath != "" {
		args[slices.Index(args, "-cp")+1] += ":" + k.config.ClassPath
	}
	var err error
	b.Process, err = StartCommand(fmt.Sprintf("kafka-%d", b.ID), b.Namespace().command("java", args...))
	return err
}

// shortcuts are the settings that are changed only to make tests faster.
var shortcuts = []string{
	"broker.heartbeat.interval.ms",
	"broker.session.timeout.ms",
	"group.initial.rebalance.delay.ms",
	"log.segment.bytes",
	"offsets.topic.num.partitions",
	"transaction.state.log.num.partitions",
	"zookeeper.session.timeout.ms",
}

func (k *Kafka) properties(b *Broker, dir string) []byte {
	rf := min(k.config.Brokers, 3)
	p := map[string]string{
		"listeners":                                "PLAINTEXT://" + b.Addr(),
		"log.dirs":                                 dir,
		"num.partitions":                           "4",
		"default.replication.factor":               fmt.Sprint(rf),
		"offsets.topic.replication.factor":         fmt.Sprint(rf),
		"offsets.topic.num.partitions":             "5",
		"transaction.state.log.replication.factor": fmt.Sprint(rf),
		"transaction.state.log.num.partitions":     "5",
		"transaction.state.log.min.isr":            fmt.Sprint(min(rf, 2)),
		"group.initial.rebalance.delay.ms":         "0",
		"auto.create.topics.enable":                "false",
		"log.segment.bytes":                        "67108864",
	}
	if k.config.Version == Oldest {
		p["broker.id"] = fmt.Sprint(b.ID)
		p["zookeeper.connect"] = fmt.Sprintf("127.0.0.1:%d", k.base+1)
		p["zookeeper.session.timeout.ms"] = "2000"
	} else {
		var voters []string
		for id := 1; id <= k.config.Brokers; id++ {
			voter := k.broker(id)
			voters = append(voters, fmt.Sprintf("%d@%s:%d", id, voter.host("127.0.0.1"), voter.Port+1))
		}
		p["node.id"] = fmt.Sprint(b.ID)
		p["process.roles"] = "broker"
		if b.ID <= k.config.Brokers {
			p["process.roles"] = "broker,controller"
			p["listeners"] += fmt.Sprintf(",CONTROLLER://%s:%d", b.host("127.0.0.1"), b.Port+1)
		}
		p["advertised.listeners"] = "PLAINTEXT://" + b.Addr()
		p["controller.quorum.voters"] = strings.Join(voters, ",")
		p["controller.listener.names"] = "CONTROLLER"
		p["listener.security.protocol.map"] = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
		p["share.coordinator.state.topic.replication.factor"] = fmt.Sprint(rf)
		p["share.coordinator.state.topic.min.isr"] = fmt.Sprint(min(rf, 2))
		// A dead broker's partitions fail over after this timeout. The default of 9s only slows the tests down.
		p["broker.session.timeout.ms"] = "3000"
		p["broker.heartbeat.interval.ms"] = "500"
	}
	if k.config.SecurePort > 0 {
		port := k.config.SecurePort
		if b.Namespace() == nil {
			port += b.ID - 1
		}
		secured := fmt.Sprintf(",SASL_SSL://%s:%d", b.host("localhost"), port)
		p["listeners"] += secured
		p["advertised.listeners"] += secured
		p["listener.security.protocol.map"] += ",SASL_SSL:SASL_SSL"
	}
	if sasl := fmt.Sprintf(",SASL_PLAINTEXT://127.0.0.1:%d", k.config.SASLPort+b.ID-1); k.config.SASLPort > 0 {
		p["listeners"] += sasl
		if k.config.Version != Oldest { // with ZooKeeper, the defaults fit
			p["advertised.listeners"] += sasl
			p["listener.security.protocol.map"] += ",SASL_PLAINTEXT:SASL_PLAINTEXT"
		}
	}
	if k.config.Defaults {
		for _, name := range shortcuts {
			delete(p, name)
		}
	}
	maps.Copy(p, k.config.Props)
	var out bytes.Buffer
	for _, key := range slices.Sorted(maps.Keys(p)) {
		fmt.Fprintf(&out, "%s=%s\n", key, p[key])
	}
	return out.Bytes()
}

func (k *Kafka) startZooKeeper() error {
	file := filepath.Join(k.config.Dir, "zookeeper.cfg")
	text := fmt.Sprintf("tickTime=500\ndataDir=%s\nclientPort=%d\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\nmaxClientCnxns=0\n",
		filepath.Join(k.config.Dir, "zookeeper"), k.base+1)
	if err := os.MkdirAll(k.config.Dir, 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		return err
	}
	var err error
	k.zk, err = StartProcess("zookeeper", nil, "java",
		k.paths.Java(k.config.Version, "128m", "org.apache.zookeeper.server.quorum.QuorumPeerMain", file)...)
	return err
}

// Ready waits until every broker responds and lists all brokers in its metadata.
func (k *Kafka) Ready() error { return wait.Until(k.checkReady) }

func (k *Kafka) checkReady() error {
	for _, b := range k.Brokers {
		if !b.Alive() {
			return fmt.Errorf("broker %d has exited", b.ID)
		}
		n, err := countBrokers(b.Addr())
		if err != nil {
			return err
		}
		if n != len(k.Brokers) {
			return fmt.Errorf("broker %d lists %d brokers, want %d", b.ID, n, len(k.Brokers))
		}
	}
	return nil
}

// Restore restarts the brokers that have exited and waits as Ready does. It keeps restarting them, because a broker
// exits if its previous ephemeral node is still in ZooKeeper.
func (k *Kafka) Restore() error {
	return wait.Until(func() error {
		for _, b := range k.Brokers {
			if b.Alive() {
				continue
			}
			if err := b.Start(); err != nil {
				return err
			}
		}
		return k.checkReady()
	})
}

// countBrokers returns the number of brokers in the metadata of the broker at addr.
func countBrokers(addr string) (int, error) {
	c, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return 0, err
	}
	_ = c.Close()
	cl, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.RetryTimeout(2*time.Second), kgo.RequestRetries(0))
	if err != nil {
		return 0, err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{}
	resp, err := cl.SeedBrokers()[0].Request(ctx, req)
	if err != nil {
		return 0, err
	}
	return len(resp.(*kmsg.MetadataResponse).Brokers), nil
}

// Stop kills all brokers and deletes their data.
func (k *Kafka) Stop() {
	for _, b := range k.Brokers {
		if b.Process != nil && b.Alive() {
			_ = b.Signal(syscall.SIGCONT) // it may be paused
			b.Kill()
		}
	}
	if k.redpanda != nil {
		k.redpanda.Close()
	}
	if k.zk != nil {
		k.zk.Kill()
	}
	_ = os.RemoveAll(k.config.Dir)
}

// Remove kills a broker that Add started and waits until the others have forgotten it.
func (k *Kafka) Remove(b *Broker) error {
	b.Kill()
	k.Brokers = slices.DeleteFunc(k.Brokers, func(o *Broker) bool { return o == b })
	return k.Ready()
}
