//go:build e2e && linux

package soak

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	podCount    = 5
	brokerCount = 3
	diskSize    = 256 << 20
	tlsPort     = 9093
)

// system is everything that the test runs, and what it has observed.
type system struct {
	t           *testing.T
	log         *log.Logger // one timeline of all output and group requests
	background  sync.WaitGroup
	paths       lab.Paths
	franzDriver string

	network *lab.Network // the pods' namespaces, then the brokers'
	kafka   *lab.Kafka
	cluster *lab.Cluster
	pods    []*pod
	direct  lab.Relay   // to the brokers
	members [][]*member // in the order of groups

	interference atomic.Pointer[interference]
	upstream     map[string]bool // the groups that the operator has handed over
	seeks        sync.Map        // by groupPartition: its last *rewind

	records  recordLog
	offsets  offsetHistory
	owners   *ownerHistory
	fetches  atomic.Int64 // offsets checked
	failures atomic.Int64

	newClusters   atomic.Int64 // bootstrapped or recovered
	directReaders atomic.Int64 // direct consumers that have read records
}

func (s *system) logf(format string, args ...any) {
	s.t.Helper()
	s.log.Printf("test: "+format, args...)
	s.t.Logf(time.Now().Format(clockFormat)+" "+format, args...)
}

// failf fails the test but lets it continue, so that one run can find several bugs.
func (s *system) failf(format string, args ...any) {
	s.t.Helper()
	if s.t.Fail(); s.failures.Add(1) <= 100 {
		s.logf("FAILED: "+format, args...)
	}
}

// check calls failf if err is not nil, and returns err.
func (s *system) check(err error) error {
	s.t.Helper()
	if err != nil {
		s.failf("%v", err)
	}
	return err
}

// must stops the test if err is not nil.
func (s *system) must(err error) {
	s.t.Helper()
	if s.check(err) != nil {
		s.t.FailNow()
	}
}

// startSystem starts the brokers, the sidecars and the consumers. They stop when the test ends.
func startSystem(t *testing.T) *system {
	file, err := os.CreateTemp("", "offset-sidecar-soak-*.log")
	if err != nil {
		t.Fatal(err)
	}
	s := &system{t: t, log: log.New(file, "", log.Lmicroseconds), upstream: map[string]bool{},
		owners: newOwnerHistory(), records: recordLog{processed: map[groupPartition][]bool{}}}
	t.Log("the log is", file.Name())
	t.Cleanup(func() {
		s.background.Wait()
		lab.Cleanup()
		if _ = file.Close(); !t.Failed() {
			_ = os.Remove(file.Name())
		}
	})
	s.paths, err = lab.Setup()
	s.must(err)
	dir, err := lab.TempDir("soak")
	s.must(err)
	s.franzDriver, err = lab.Build("./e2e/clients/franz")
	s.must(err)
	s.network, err = lab.NewNetwork(podCount + brokerCount)
	s.must(err)
	t.Cleanup(s.network.Remove)

	s.startPods(dir, s.startKafka(dir))
	s.startLoad()
	return s
}

// startKafka starts the brokers and returns the sidecar flags to reach them over TLS.
func (s *system) startKafka(dir string) (flags []string) {
	namespaces := s.network.Namespaces[podCount:]
	var names, addrs []string
	for _, ns := range namespaces {
		names, addrs = append(names, "IP:"+ns.Host), append(addrs, fmt.Sprint(ns.Host, ":", tlsPort))
	}
	key, cert, properties := filepath.Join(dir, "tls.key"), filepath.Join(dir, "tls.crt"), filepath.Join(dir, "properties")
	_, err := lab.Run(nil, "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
		"-nodes", "-subj", "/CN=kafka", "-addext", "subjectAltName="+strings.Join(names, ","), "-keyout", key, "-out", cert)
	s.must(err)
	s.must(os.WriteFile(properties, []byte("security.protocol=SSL\nssl.ca.location="+cert+"\n"), 0o600))
	pem := func(file string) string {
		text, err := os.ReadFile(file)
		s.must(err)
		return strings.ReplaceAll(string(text), "\n", " ")
	}
	session := fmt.Sprint(sessionTimeout.Milliseconds())
	s.kafka, err = lab.StartKafka(lab.KafkaConfig{Brokers: brokerCount, Namespaces: namespaces, SecurePort: tlsPort,
		Dir: filepath.Join(dir, "kafka"), Props: map[string]string{
			"listener.security.protocol.map":           "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SSL",
			"ssl.keystore.type":                        "PEM",
			"ssl.keystore.key":                         pem(key),
			"ssl.keystore.certificate.chain":           pem(cert),
			"min.insync.replicas":                      "2",
			"group.initial.rebalance.delay.ms":         "3000",
			"group.consumer.session.timeout.ms":        session,
			"group.consumer.min.session.timeout.ms":    session,
			"group.consumer.heartbeat.interval.ms":     "2000",
			"group.consumer.min.heartbeat.interval.ms": "2000",
		}})
	s.must(err)
	s.t.Cleanup(s.kafka.Stop)
	for _, b := range s.kafka.Brokers {
		s.follow(b.Name, b.Process, func(string) {})
	}
	s.direct.OnRequest, s.direct.OnResponse = s.onRequest, s.onResponse
	s.must(s.direct.Start(strings.Split(s.kafka.Addrs(), ",")[0]))
	s.t.Cleanup(s.direct.Close)
	return []string{strings.Join(addrs, ","), "--upstream-config", properties}
}

func (s *system) startPods(dir string, upstream []string) {
	var err error
	s.cluster, err = lab.NewCluster("soak", upstream[0], podCount, 0, append(upstream[1:],
		"--bootstrap-arbiter", "upstream", "--auto-recover", "--join-token", "soak", "--max-drain", "1s",
		"--group-consumer-session-timeout", sessionTimeout.String(),
		"--group-consumer-min-session-timeout", sessionTimeout.String())...)
	s.must(err)
	for i, sidecar := range s.cluster.Sidecars {
		p := &pod{Sidecar: sidecar, name: fmt.Sprint("sidecar-", i)}
		p.disk = filepath.Join(dir, p.name)
		s.must(os.Mkdir(p.disk, 0o755))
		s.must(syscall.Mount("tmpfs", p.disk, "tmpfs", 0, fmt.Sprint("size=", diskSize)))
		s.t.Cleanup(func() { s.check(syscall.Unmount(p.disk, syscall.MNT_DETACH)) })
		p.Dir, p.Namespace, p.Host = filepath.Join(p.disk, "data"), s.network.Namespaces[i], s.network.Namespaces[i].Host
		p.Port, p.Gossip, p.Peer = 19092, p.Host+":7946", p.Host+":7947"
		p.relay.OnRequest, p.relay.OnResponse = s.onRequest, s.onResponse
		s.must(p.relay.Start(p.Addr()))
		s.t.Cleanup(p.relay.Close)
		s.pods = append(s.pods, p)
	}
	s.cluster.SetJoinAddrs()
	s.t.Cleanup(s.cluster.Kill)
	s.must(s.startSidecars(s.pods...))
}

// startLoad creates the topics, and starts the producer, the consumers and the probes.
func (s *system) startLoad() {
	ctx, topics := s.t.Context(), []string{inputTopic}
	for _, g := range groups {
		if g.copies {
			topics = append(topics, g.name)
		}
	}
	cl, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(s.kafka.Addrs(), ",")...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(250*time.Millisecond),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.UnknownTopicRetries(-1),
		kgo.ConsumeTopics(topics[1:]...), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(time.Second))
	s.must(err)
	s.t.Cleanup(cl.Close)
	created, err := kadm.NewClient(cl).CreateTopics(ctx, partitions, -1, nil, topics...)
	s.must(err)
	s.must(created.Error())
	s.background.Go(func() { s.produce(ctx, cl) })
	s.background.Go(func() { s.readOutput(ctx, cl) })

	s.members = make([][]*member, len(groups))
	for i, g := range groups {
		for j, client := range g.clients {
			p := s.pods[(i+2*j)%podCount]
			m := &member{group: g, client: client, relay: &p.relay, name: fmt.Sprint(g.name, "-", j, "-", client)}
			p.members, s.members[i] = append(p.members, m), append(s.members[i], m)
			s.logf("%s uses %s", m.name, p.name)
			s.must(s.startMember(m))
			s.t.Cleanup(func() {
				m.mu.Lock()
				defer m.mu.Unlock()
				m.process.Kill()
			})
			s.background.Go(func() { s.supervise(ctx, m) })
		}
	}
	for _, p := range s.pods {
		s.background.Go(func() { s.probe(ctx, p) })
		s.background.Go(func() { s.watchUpstream(ctx, kadm.NewClient(cl), "probe-"+p.name) })
	}
	for _, g := range groups {
		if !g.copies {
			s.background.Go(func() { s.watchUpstream(ctx, kadm.NewClient(cl), g.name) })
		}
	}
}

// watchUpstream records in the offset history which of a group's commits have reached Kafka.
func (s *system) watchUpstream(ctx context.Context, upstream *kadm.Client, group string) {
	for ; ctx.Err() == nil; sleep.For(ctx, 500*time.Millisecond) {
		// This fails during some faults, and then returns no offsets.
		offsets, _ := upstream.FetchOffsets(ctx, group)
		for partition, offset := range offsets[inputTopic] {
			if offset.Err == nil {
				s.offsets.seenUpstream(groupPartition{group, partition}, offset.At)
			}
		}
	}
}
