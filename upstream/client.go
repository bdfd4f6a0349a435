package upstream

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ErrClosed is what waiting callers get if the client closes.
var ErrClosed = errors.New("the client of the upstream is closed")

const (
	brokerRefreshInterval = 30 * time.Second
	minRefreshInterval    = 250 * time.Millisecond // between two requests, however often Nudge is called
	initialBackoff        = 250 * time.Millisecond // after an error; doubles
	maxBackoff            = 5 * time.Second
	dialTimeout           = 3 * time.Second
	requestTimeout        = 5 * time.Second
	hedgeDelay            = 200 * time.Millisecond // without a reply another broker is also asked
	maxHedges             = 8
	requestRetries        = 16              // of one request, if a broker refuses the connection: each asks another broker
	failureLogInterval    = 5 * time.Minute // between two log lines while the upstream is down
	maxResponseBytes      = 64 << 20

	decodeErrorTTL = 15 * time.Minute // longer than the mirror waits before it tries a group again
)

const noBroker = math.MaxInt32

// Config says where the upstream is.
type Config struct {
	Seeds    []string // host:port; all are tried, and their names resolved each time
	ClientID string
	Logger   *slog.Logger
	Security *Security // what its brokers ask for; nil: nothing
	// Identify probes an address after a failure whose error does not name a cause. It may be nil.
	Identify func(ctx context.Context, addr string) Diagnosis
	// Dialer replaces the network; nil for the real one.
	Dialer DialFunc
}

// Broker is one upstream broker at its own address.
type Broker struct {
	ID   int32
	Host string
	Port int32
	Rack *string
}

// Brokers is what is known of the cluster. It is shared: never change it.
type Brokers struct {
	ClusterID    string
	ControllerID int32     // -1 if unknown; a KRaft cluster names any live broker
	Brokers      []Broker  // in ascending order of their ids
	At           time.Time // when this was requested
}

// Client learns the upstream's brokers and topics. Its methods may be called from any goroutine.
type Client struct {
	log        *slog.Logger
	config     Config
	seeds      []string
	kafka      *kgo.Client
	opts       []kgo.Opt // of kafka
	groups     groupClients
	security   *Security
	dial       DialFunc
	relays     relayPool
	refreshNow chan struct{}
	closed     chan struct{}

	brokers   atomic.Pointer[Brokers]
	mu        sync.Mutex // guards onBrokers
	onBrokers []func(Brokers)
	closeOnce sync.Once // closes closed

	metadataVersion atomic.Int32 // of the last reply; -1 before
	lastResponder   atomic.Int32 // the last broker that has answered, by kgo's numbers; noBroker after a failure
	roundRobin      atomic.Uint32
	failure         atomic.Pointer[error]     // of the last request for the brokers; nil if it was answered
	diagnosis       atomic.Pointer[Diagnosis] // of the current failure; nil if there is none
	topics          topicCache
	refreshQueue    refreshQueue
	watches         watches

	decodeMu       sync.Mutex
	decodeFailures map[int16]decodeFailure // by API key

	failingSince time.Time // Run's own, like the next
	loggedAt     map[cause]time.Time
}

// New makes a client, which does nothing before Run. It fails only for an impossible configuration.
func New(c Config) (*Client, error) {
	if len(c.Seeds) == 0 {
		return nil, errors.New("no address of an upstream broker")
	}
	for _, seed := range c.Seeds {
		if _, _, err := net.SplitHostPort(seed); err != nil {
			return nil, fmt.Errorf("upstream address %q is not HOST:PORT: %w", seed, err)
		}
	}
	dialer := c.Dialer
	if dialer == nil {
		dialer = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	bounded := func(ctx context.Context, network, host string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		return dialer(ctx, network, host)
	}
	opts := append(c.Security.Opts(bounded),
		kgo.SeedBrokers(c.Seeds...),
		kgo.ClientID(c.ClientID),
		kgo.SoftwareNameAndVersion("offset-sidecar", "1"),
		kgo.DisableClientMetrics(),
		kgo.MetadataMaxAge(time.Hour), // kgo's own refresh; ours is Run
		kgo.MetadataMinAge(minRefreshInterval),
		kgo.RequestRetries(max(requestRetries, 2*len(c.Seeds))),
		kgo.RetryTimeout(requestTimeout),
		kgo.RetryBackoffFn(func(tries int) time.Duration { return time.Duration(tries) * 10 * time.Millisecond }),
		kgo.RequestTimeoutOverhead(dialTimeout),
		kgo.BrokerMaxReadBytes(maxResponseBytes),
	)
	kafka, err := kgo.NewClient(opts...)
	if err != nil {
		return nil, fmt.Errorf("configuring the client of the upstream: %w", err)
	}
	log := c.Logger
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	if c.Security != nil {
		c.Security.log = log
	}
	client := &Client{
		log:          log,
		config:       c,
		seeds:        slices.Clone(c.Seeds),
		kafka:        kafka,
		opts:         opts,
		security:     c.Security,
		dial:         c.Security.Dialer(bounded),
		refreshNow:   make(chan struct{}, 1),
		closed:       make(chan struct{}),
		refreshQueue: refreshQueue{wake: make(chan struct{}, 1)},

		decodeFailures: map[int16]decodeFailure{},
		loggedAt:       map[cause]time.Time{},
	}
	client.groups.opts = append(slices.Clone(opts), kgo.MaxVersions(groupVersions()), kgo.WithHooks(&client.groups))
	if err := client.groups.rotate(); err != nil {
		return nil, fmt.Errorf("configuring the client of the upstream: %w", err)
	}
	client.brokers.Store(&Brokers{ControllerID: -1})
	client.metadataVersion.Store(-1)
	client.lastResponder.Store(noBroker)
	return client, nil
}

// Brokers returns the last known non-empty list of brokers; before that, an empty one.
func (c *Client) Brokers() Brokers { return *c.brokers.Load() }

// OnBrokers has fn called whenever the cluster id or a broker changes, by one goroutine at a time and before Brokers shows
// the change: fn's work (opening listeners) is done by then. A new controller does not count as a change.
func (c *Client) OnBrokers(fn func(Brokers)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.onBrokers = append(c.onBrokers, fn)
}

// Nudge reports a failure or an unknown node id: the brokers are requested now, but at most every 250 ms. It never blocks.
func (c *Client) Nudge() {
	select {
	case c.refreshNow <- struct{}{}:
	default:
	}
}

// Run requests brokers and topics until ctx ends or the client closes.
func (c *Client) Run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(ctx, c.refreshQueue.close)
	defer stop()
	var topics sync.WaitGroup
	topics.Go(func() { c.refreshTopicsLoop(ctx) })
	defer topics.Wait()
	defer cancel()

	backoff := initialBackoff
	for {
		next := brokerRefreshInterval
		err := c.fetchBrokers(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			c.recordFailure(ctx, err)
			next, backoff = backoff, min(2*backoff, maxBackoff)
		default:
			c.recordSuccess()
			backoff = initialBackoff
			c.refreshQueue.enqueue(c.topics.evictUnused(time.Now()))
		}
		if !c.waitForRefresh(ctx, next) {
			return
		}
	}
}

// waitForRefresh waits for the given time, or for a nudge; it says whether to go on.
func (c *Client) waitForRefresh(ctx context.Context, wait time.Duration) bool {
	minDelay := time.NewTimer(minRefreshInterval)
	defer minDelay.Stop()
	whole := time.NewTimer(wait)
	defer whole.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-c.closed:
		return false
	case <-minDelay.C:
	}
	select {
	case <-ctx.Done():
		return false
	case <-c.closed:
		return false
	case <-whole.C:
	case <-c.refreshNow:
	}
	return true
}

// fetchBrokers requests the brokers and no topics. In Metadata 0, which no broker since 0.10 needs, an empty list would mean
// all topics; from 1 on it means none.
func (c *Client) fetchBrokers(ctx context.Context) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{}
	_, err := c.metadata(ctx, req)
	return err
}

// metadata asks any broker, and learns the cluster from the reply.
func (c *Client) metadata(ctx context.Context, req *kmsg.MetadataRequest) (*kmsg.MetadataResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req.AllowAutoTopicCreation = false
	requested := time.Now()
	resp, err := c.hedgedMetadata(ctx, req)
	if err != nil {
		return nil, c.classify(ctx, req, err)
	}
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return nil, err
	}
	if len(resp.Brokers) == 0 {
		return nil, errors.New("it named no brokers")
	}
	c.metadataVersion.Store(int32(resp.Version))
	c.updateBrokers(resp, requested)
	return resp, nil
}

// hedgedMetadata asks the broker that has answered last, and another whenever one fails or none has answered for a while: a broker
// may be silent (its host gone, its packets dropped) where a dead process would refuse. An abandoned request ends by itself:
// kgo gives it up when its broker's dial or read times out, or the client closes.
func (c *Client) hedgedMetadata(ctx context.Context, req *kmsg.MetadataRequest) (*kmsg.MetadataResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	responses := make(chan kgo.ResponseShard, maxHedges)
	waiting, left := 0, c.hedgeTargets(len(req.Topics) == 0)
	ask := func() {
		if len(left) == 0 || ctx.Err() != nil {
			return
		}
		own, broker := *req, left[0] // kgo writes its version into the request
		left = left[1:]
		waiting++
		go func() { responses <- c.metadataFrom(ctx, broker, &own) }()
	}
	ask()
	hedgeTicker := time.NewTicker(hedgeDelay)
	defer hedgeTicker.Stop()
	for {
		select {
		case r := <-responses:
			if r.Err == nil {
				c.lastResponder.Store(r.Meta.NodeID)
				return r.Resp.(*kmsg.MetadataResponse), nil
			}
			c.lastResponder.CompareAndSwap(r.Meta.NodeID, noBroker)
			waiting--
			if ask(); waiting == 0 {
				return nil, r.Err
			}
		case <-hedgeTicker.C:
			ask()
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.DeadlineExceeded) {
				return nil, fmt.Errorf("timed out waiting for a Metadata response: %w", ctx.Err())
			}
			return nil, ctx.Err()
		}
	}
}

// hedgeTargets lists the brokers to ask, in order: the last that has answered, some others, and kgo's next one, which includes
// the seeds. Only if that is first, as for the list of brokers, does kgo update its own list.
func (c *Client) hedgeTargets(kgoFirst bool) []int32 {
	targets := make([]int32, 0, maxHedges)
	last := c.lastResponder.Load()
	if kgoFirst || last == noBroker {
		targets = append(targets, noBroker)
	}
	if last != noBroker {
		targets = append(targets, last)
	}
	known := c.brokers.Load().Brokers
	turn := int(c.roundRobin.Add(1))
	for i := range known {
		if id := known[(turn+i)%len(known)].ID; id != last && len(targets) < maxHedges-2 {
			targets = append(targets, id)
		}
	}
	for len(targets) < maxHedges {
		targets = append(targets, noBroker)
	}
	return targets
}

// metadataFrom asks that broker, or kgo's next one: then kgo tries others until one does not refuse.
func (c *Client) metadataFrom(ctx context.Context, broker int32, req *kmsg.MetadataRequest) kgo.ResponseShard {
	if broker == noBroker {
		return c.kafka.RequestSharded(ctx, req)[0]
	}
	resp, err := c.kafka.Broker(int(broker)).Request(ctx, req)
	return kgo.ResponseShard{Meta: kgo.BrokerMetadata{NodeID: broker}, Resp: resp, Err: err}
}

// updateBrokers keeps the brokers of a reply and reports a change. Replies may come out of order, as two goroutines request brokers
// and topics.
func (c *Client) updateBrokers(resp *kmsg.MetadataResponse, requested time.Time) {
	now := Brokers{ControllerID: resp.ControllerID, At: requested}
	if resp.Version < 1 {
		now.ControllerID = -1
	}
	if resp.ClusterID != nil {
		now.ClusterID = *resp.ClusterID
	}
	for _, b := range resp.Brokers {
		now.Brokers = append(now.Brokers, Broker{ID: b.NodeID, Host: b.Host, Port: b.Port, Rack: b.Rack})
	}
	slices.SortFunc(now.Brokers, func(a, b Broker) int { return int(a.ID) - int(b.ID) })
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.brokers.Load()
	if requested.Before(before.At) {
		return
	}
	if now.ClusterID != before.ClusterID || !slices.EqualFunc(now.Brokers, before.Brokers, equalBrokers) {
		for _, fn := range c.onBrokers {
			fn(now)
		}
	}
	c.brokers.Store(&now)
}

func equalBrokers(a, b Broker) bool {
	if a.ID != b.ID || a.Host != b.Host || a.Port != b.Port || (a.Rack == nil) != (b.Rack == nil) {
		return false
	}
	return a.Rack == nil || *a.Rack == *b.Rack
}

// Close ends Run and fails all waiters.
func (c *Client) Close() {
	c.closeOnce.Do(func() { close(c.closed) })
	c.refreshQueue.close()
	c.kafka.Close()
	c.groups.close()
	c.relays.close()
}
