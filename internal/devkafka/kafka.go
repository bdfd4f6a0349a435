package devkafka

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// Limits and settings of the embedded Kafka.
const (
	DataLimit      = 512 << 20 // total bytes; above it, the largest partitions lose their older half
	segmentBytes   = 1 << 20   // deleted records are freed in files of this size
	trimCheckBytes = 8 << 20   // bytes received between size checks
	Partitions     = 4         // partitions of an auto-created topic
	maxRequestSize = 128 << 20 // above the proxy's default limit
	kafkaClusterID = "offset-sidecar-dev-kfake"
	readBufferSize = 64 << 10
)

// Kafka is a kfake cluster that limits its data size and that clients cannot crash.
type Kafka struct {
	Cluster       *kfake.Cluster
	logger        *slog.Logger
	dataLimit     int64
	client        *kgo.Client // lists and creates topics
	receivedBytes atomic.Int64
	trimNeeded    chan struct{} // signaled after every trimCheckBytes received
	stop          context.CancelFunc
	done          sync.WaitGroup
	closeOnce     sync.Once
}

// Start starts one broker on addr, which keeps its data in dir, or in memory if dir is empty.
func Start(host hostnet.Host, addr, dir string, limit int64, logger *slog.Logger) (*Kafka, error) {
	k := &Kafka{logger: logger, dataLimit: limit, trimNeeded: make(chan struct{}, 1)}
	options := []kfake.Opt{
		kfake.NumBrokers(1),
		kfake.ClusterID(kafkaClusterID),
		kfake.AllowAutoTopicCreation(),
		kfake.DefaultNumPartitions(Partitions),
		kfake.MaxVersions(kafkaVersions()),
		kfake.BrokerConfigs(map[string]string{"log.segment.bytes": fmt.Sprint(segmentBytes)}),
		kfake.ListenFn(func(_, _ string) (net.Listener, error) { return k.listen(host, addr) }),
	}
	if dir != "" {
		options = append(options, kfake.DataDir(dir))
	}
	cluster, err := kfake.NewCluster(options...)
	if err != nil {
		return nil, fmt.Errorf("starting the embedded Kafka: %w", err)
	}
	k.Cluster = cluster
	k.client, err = kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.ClientID("offset-sidecar-dev"),
		kgo.Dialer(host.Connect))
	if err != nil {
		cluster.Close()
		return nil, fmt.Errorf("starting the embedded Kafka: %w", err)
	}
	cluster.ControlKey(int16(kmsg.CreateTopics), k.createTopics)
	if dir != "" {
		cluster.ControlKey(int16(kmsg.Metadata), k.autoCreateTopics)
	}
	ctx, stop := context.WithCancel(context.Background())
	k.stop = stop
	k.done.Go(func() { k.trimLoop(ctx) })
	k.trimNeeded <- struct{}{} // check data left by an earlier process
	return k, nil
}

// kafkaVersions returns the API versions of Kafka 4.3, without two responses in which kfake writes null arrays that the
// Java client cannot parse: CreateTopics v5 and later (configs), and DescribeTopicPartitions (eligible leader
// replicas). Clients fall back to an older CreateTopics and to Metadata.
func kafkaVersions() *kversion.Versions {
	v := kversion.V4_3_0()
	v.SetMaxKeyVersion(int16(kmsg.CreateTopics), 4)
	v.SetMaxKeyVersion(int16(kmsg.DescribeTopicPartitions), -1)
	return v
}

// Addrs returns the broker's bootstrap addresses.
func (k *Kafka) Addrs() []string { return k.Cluster.ListenAddrs() }

// Close stops the broker and keeps its data directory, if any. It is idempotent.
func (k *Kafka) Close() {
	k.closeOnce.Do(func() {
		k.stop()
		k.done.Wait()
		k.client.Close()
		k.Cluster.Close()
	})
}

// trimLoop keeps the data below the limit until ctx is done.
func (k *Kafka) trimLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.trimNeeded:
		}
		if err := k.trim(ctx); err != nil && ctx.Err() == nil {
			k.logger.Warn("embedded Kafka: cannot enforce the size limit", "err", err)
		}
	}
}

// partitionUsage is the size and offset range of a partition.
type partitionUsage struct {
	topic                  string
	partition              int32
	bytes                  int64 // upper bound on its file size
	startOffset, endOffset int64
}

// trim repeatedly deletes the older half of the largest partition until the total is below the limit.
func (k *Kafka) trim(ctx context.Context) error {
	partitions, total, err := k.measureUsage(ctx)
	// Leave headroom for data that arrives before the next check, and for data in flight.
	threshold := k.dataLimit - 2*trimCheckBytes
	if err != nil || total <= threshold {
		return err
	}
	deleted := int64(0)
	for total-deleted > threshold*7/8 && len(partitions) > 0 {
		i := indexOfLargest(partitions)
		p := &partitions[i]
		before, to := p.bytes, p.startOffset+(p.endOffset-p.startOffset+1)/2
		if before <= 2*segmentBytes {
			to = p.endOffset // too small for halving to free a segment
		}
		if err := k.Cluster.DeleteRecords(p.topic, p.partition, to); err != nil {
			return fmt.Errorf("deleting old records of %s: %w", p.topic, err)
		}
		info := k.Cluster.PartitionInfo(p.topic, p.partition)
		if info == nil || info.NumBytes == 0 {
			partitions, deleted = slices.Delete(partitions, i, i+1), deleted+before
			continue
		}
		*p = usageOf(p.topic, info)
		deleted += before - p.bytes
	}
	k.logger.Warn("embedded Kafka: size limit reached, oldest records deleted",
		"limit_bytes", k.dataLimit, "deleted_bytes", deleted)
	return nil
}

func indexOfLargest(partitions []partitionUsage) (at int) {
	for i := range partitions {
		if partitions[i].bytes > partitions[at].bytes {
			at = i
		}
	}
	return at
}

func usageOf(topic string, info *kfake.PartitionInfo) partitionUsage {
	size := info.NumBytes
	if info.LogStartOffset > 0 {
		size += min(size, segmentBytes) // deleted records at the head of the oldest file
	}
	return partitionUsage{topic, info.Partition, size, info.LogStartOffset, info.HighWatermark}
}

// measureUsage lists all partitions that hold data.
func (k *Kafka) measureUsage(ctx context.Context) (partitions []partitionUsage, total int64, err error) {
	request := kmsg.NewPtrMetadataRequest() // null topics: all
	response, err := request.RequestWith(ctx, k.client)
	if err != nil {
		return nil, 0, fmt.Errorf("listing topics: %w", err)
	}
	for _, topic := range response.Topics {
		for _, info := range k.Cluster.PartitionInfos(*topic.Topic) {
			if info.NumBytes > 0 {
				p := usageOf(*topic.Topic, info)
				partitions, total = append(partitions, p), total+p.bytes
			}
		}
	}
	return partitions, total, nil
}

func (k *Kafka) listen(host hostnet.Host, addr string) (net.Listener, error) {
	l, err := host.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	return &guardedListener{l, k}, nil
}

// guardedListener closes connections that would crash kfake, as a real broker would close them. kfake panics on an
// unknown API key and allocates whatever request size is announced.
type guardedListener struct {
	net.Listener
	kafka *Kafka
}

func (l *guardedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &guardedConn{Conn: c, kafka: l.kafka, in: bufio.NewReaderSize(c, readBufferSize)}, nil
}

// guardedConn checks the size and API key of each request before kfake reads it. Only one goroutine may call Read.
type guardedConn struct {
	net.Conn
	kafka     *Kafka
	in        *bufio.Reader
	remaining int // unread bytes of the current request
}

func (c *guardedConn) Read(p []byte) (int, error) {
	if c.remaining == 0 {
		head, err := c.in.Peek(6)
		if err != nil {
			return 0, err
		}
		size, key := binary.BigEndian.Uint32(head), int16(binary.BigEndian.Uint16(head[4:]))
		if size < 8 || size > maxRequestSize || kmsg.RequestForKey(key) == nil {
			c.kafka.logger.Warn("embedded Kafka: invalid request, closing the connection", "size", size, "api", key)
			return 0, io.EOF
		}
		c.remaining = int(size) + 4
		c.kafka.countReceived(int64(c.remaining))
	}
	n, err := c.in.Read(p[:min(len(p), c.remaining)])
	c.remaining -= n
	return n, err
}

// countReceived adds n received bytes and wakes trimLoop at every multiple of trimCheckBytes.
func (k *Kafka) countReceived(n int64) {
	if after := k.receivedBytes.Add(n); after/trimCheckBytes != (after-n)/trimCheckBytes {
		select {
		case k.trimNeeded <- struct{}{}:
		default:
		}
	}
}

// createTopics serves the CreateTopics versions that kafkaVersions hides, for clients that skip version negotiation. It
// runs the request as version 4 and converts the response.
func (k *Kafka) createTopics(request kmsg.Request) (kmsg.Response, error, bool) {
	req := request.(*kmsg.CreateTopicsRequest)
	if req.Version <= 4 {
		return nil, nil, false
	}
	k.Cluster.KeepControl()
	older := *req
	older.Version = 4
	var created *kmsg.CreateTopicsResponse
	var err error
	k.Cluster.SleepControl(func() { created, err = older.RequestWith(context.Background(), k.client) })
	if err != nil {
		return nil, err, true
	}
	resp := req.ResponseKind().(*kmsg.CreateTopicsResponse)
	resp.ThrottleMillis, resp.Topics = created.ThrottleMillis, created.Topics
	for i := range resp.Topics {
		resp.Topics[i].Configs = []kmsg.CreateTopicsResponseTopicConfig{}
		resp.Topics[i].NumPartitions, resp.Topics[i].ReplicationFactor = -1, -1
	}
	return resp, nil, true
}

// autoCreateTopics creates the topics that a Metadata request would create, and leaves the response to kfake. kfake
// saves the topics that it auto-creates only on Close, so a crash would lose them and leave their records on disk.
func (k *Kafka) autoCreateTopics(request kmsg.Request) (kmsg.Response, error, bool) {
	// A control function retains every connection that it has seen, so replace it each time.
	k.Cluster.DropControl()
	k.Cluster.ControlKey(int16(kmsg.Metadata), k.autoCreateTopics)
	req := request.(*kmsg.MetadataRequest)
	for _, t := range req.Topics {
		byName := t.Topic != nil && t.TopicID == [16]byte{}
		if !req.AllowAutoTopicCreation || !byName || k.Cluster.PartitionInfo(*t.Topic, 0) != nil {
			continue
		}
		if k.Cluster.CreateTopic(*t.Topic, Partitions, nil) != nil {
			// CreateTopic rejects colliding names, such as a_b if a.b exists, but kfake auto-creates them. Save the
			// topic before the next Produce.
			k.Cluster.ControlKey(int16(kmsg.Produce), k.saveTopics)
		}
	}
	return nil, nil, false
}

// saveTopics is a control function that runs once. It makes kfake save all topics, by creating and deleting one.
func (k *Kafka) saveTopics(kmsg.Request) (kmsg.Response, error, bool) {
	const scratch = "__offset_sidecar_dev_scratch"
	k.Cluster.DropControl()
	_ = k.Cluster.CreateTopic(scratch, 1, nil) // if a crash left it behind, deleting it is enough
	_ = k.Cluster.DeleteTopic(scratch)
	return nil, nil, false
}
