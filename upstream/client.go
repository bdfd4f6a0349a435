package upstream

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ErrClosed is returned to waiting callers when the client is closed.
var ErrClosed = errors.New("upstream client is closed")

const (
	brokerRefreshInterval = 30 * time.Second
	minRefreshInterval    = 250 * time.Millisecond // between broker refreshes, however often RequestRefresh is called
	initialBackoff        = 250 * time.Millisecond // doubles with each consecutive error
	maxBackoff            = 5 * time.Second
	dialTimeout           = 3 * time.Second
	requestTimeout        = 5 * time.Second
	minHedgeDelay         = 200 * time.Millisecond // time without a response before another broker is tried too
	maxHedges             = 8
	requestRetries        = 16              // per request; each retry goes to another broker
	failureLogInterval    = 5 * time.Minute // between repeated log lines during an outage
	maxResponseBytes      = 64 << 20

	decodeErrorTTL = 15 * time.Minute // longer than the mirror's delay before it retries a group
)

const noBroker = math.MaxInt32

// retryBackoff returns the pause after a request has been tried that many times.
func retryBackoff(tries int) time.Duration { return time.Duration(tries) * 10 * time.Millisecond }

// Config configures a [Client].
type Config struct {
	Seeds    []string // host:port; all are tried, and names are resolved on every dial
	ClientID string
	Logger   *slog.Logger
	Security *auth.Config // TLS and SASL settings; nil for plaintext without a login
	// Identify probes an address after a failure whose error does not name a cause. It may be nil.
	Identify func(ctx context.Context, addr string) Diagnosis
	// Dialer opens connections. If it is nil, dns.System.Dial is used.
	Dialer auth.DialFunc
	// WriteDeadline, if set, returns until when [Client.Request] may delete offsets, or commit them without a
	// member id. It is called just before each such request. If it returns an error, the request is not sent.
	WriteDeadline func(context.Context) (time.Time, error)
}

// Broker is an upstream broker and its advertised address.
type Broker struct {
	ID   int32
	Host string
	Port int32
	Rack *string
}

// Brokers describes the upstream cluster. Values are shared and must not be modified.
type Brokers struct {
	ClusterID    string
	ControllerID int32     // -1 if unknown; a KRaft cluster reports an arbitrary live broker
	Brokers      []Broker  // sorted by ID
	At           time.Time // when the request was sent
}

// Client tracks the upstream cluster's brokers and topics and sends requests to it. It is safe for concurrent use.
type Client struct {
	log          *slog.Logger
	config       Config
	seeds        []string
	kafka        *kgo.Client
	opts         []kgo.Opt // the options that kafka was created with
	decoder      *batch.Decoder
	groupClients groupClients
	security     *auth.Config
	dial         auth.DialFunc
	relays       relayPool
	urgentSlots  chan struct{} // one token for each urgent request with a connection of its own
	writeQueues  sync.Map      // of *writeQueue, by address; cleared when the brokers change
	refreshNow   chan struct{}
	closed       chan struct{}

	brokers   atomic.Pointer[Brokers]
	mu        sync.Mutex // guards onBrokers
	onBrokers []func(Brokers)
	closeOnce sync.Once // closes closed

	metadataVersion atomic.Int32 // version of the last Metadata response; -1 before the first
	lastResponder   atomic.Int32 // kgo node id of the last broker to respond; noBroker after a failure
	roundRobin      atomic.Uint32
	pace            pace
	refreshErr      atomic.Pointer[error]     // error of the last broker refresh; nil if it succeeded
	diagnosis       atomic.Pointer[Diagnosis] // explains the current failure; may be nil
	inOutage        atomic.Bool
	outageEndedAt   atomic.Pointer[time.Time] // never nil
	topics          topicCache
	refreshQueue    refreshQueue
	watches         watches

	decodeMu       sync.Mutex
	decodeFailures map[int16]decodeFailure // by API key

	failingSince time.Time // this field and loggedAt are used only by Run
	loggedAt     map[cause]time.Time
}

// New returns a client, which is idle until Run is called. It fails only if the configuration is invalid.
func New(c Config) (*Client, error) {
	if len(c.Seeds) == 0 {
		return nil, errors.New("no upstream broker address is configured")
	}
	for _, seed := range c.Seeds {
		if _, _, err := net.SplitHostPort(seed); err != nil {
			return nil, fmt.Errorf("upstream address %q is not HOST:PORT: %w", seed, err)
		}
	}
	dialer := c.Dialer
	if dialer == nil {
		dialer = dns.System.Dial
	}
	bounded := func(ctx context.Context, network, host string) (net.Conn, error) {
		ctx, cancel := dns.WithTimeout(ctx, dialTimeout)
		defer cancel()
		conn, err := dialer(ctx, network, host)
		if tcp, ok := conn.(*net.TCPConn); ok {
			// Closing must discard unsent data, or the kernel would deliver an abandoned commit after a newer one.
			_ = tcp.SetLinger(0)
		}
		return conn, err
	}
	opts := append(c.Security.Opts(bounded),
		kgo.SeedBrokers(c.Seeds...),
		kgo.ClientID(c.ClientID),
		kgo.SoftwareNameAndVersion("offset-sidecar", "1"),
		kgo.DisableClientMetrics(),
		kgo.MetadataMaxAge(time.Hour), // Run does the refreshing, not kgo
		kgo.MetadataMinAge(minRefreshInterval),
		kgo.RequestRetries(max(requestRetries, 2*len(c.Seeds))),
		kgo.RetryTimeout(requestTimeout),
		kgo.RetryBackoffFn(retryBackoff),
		kgo.RequestTimeoutOverhead(dialTimeout),
		kgo.BrokerMaxReadBytes(maxResponseBytes),
		kgo.MaxDecompressBatchBytes(maxBatchBytes),
	)
	kafka, err := kgo.NewClient(opts...)
	if err != nil {
		return nil, fmt.Errorf("configure upstream client: %w", err)
	}
	log := c.Logger
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	if c.Security != nil {
		c.Security.SetLogger(log)
	}
	client := &Client{
		relays:       relayPool{pacing: make(chan struct{}, 1)},
		urgentSlots:  make(chan struct{}, maxUrgentRequests),
		log:          log,
		config:       c,
		seeds:        slices.Clone(c.Seeds),
		kafka:        kafka,
		opts:         opts,
		decoder:      batch.NewDecoder(kafka),
		security:     c.Security,
		dial:         c.Security.Dialer(bounded),
		refreshNow:   make(chan struct{}, 1),
		closed:       make(chan struct{}),
		refreshQueue: refreshQueue{wake: make(chan struct{}, 1)},

		decodeFailures: map[int16]decodeFailure{},
		loggedAt:       map[cause]time.Time{},
	}
	dialListed := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if err := client.groupClients.checkDial(addr); err != nil {
			return nil, err
		}
		return client.dial(ctx, network, addr)
	}
	client.groupClients.opts = append(slices.Clone(opts),
		kgo.Dialer(dialListed), kgo.MaxVersions(groupVersions()), kgo.WithHooks(&client.groupClients))
	if err := client.groupClients.rotate(); err != nil {
		return nil, fmt.Errorf("configure upstream client: %w", err)
	}
	client.brokers.Store(&Brokers{ControllerID: -1})
	client.outageEndedAt.Store(new(time.Time))
	client.metadataVersion.Store(-1)
	client.lastResponder.Store(noBroker)
	return client, nil
}

// Brokers returns the last non-empty broker list, or an empty one if none has been received yet.
func (c *Client) Brokers() Brokers { return *c.brokers.Load() }

// OnBrokers registers fn to be called when the cluster id or a broker changes, but not when only the controller does.
// Calls are serialized and finish before Brokers returns the new value, so fn can open listeners first.
func (c *Client) OnBrokers(fn func(Brokers)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.onBrokers = append(c.onBrokers, fn)
}

// RequestRefresh requests an early broker refresh, for example after a failure or on seeing an unknown node id. Refreshes are at
// least 250 ms apart. RequestRefresh never blocks.
func (c *Client) RequestRefresh() {
	select {
	case c.refreshNow <- struct{}{}:
	default:
	}
}

// Run refreshes brokers and topics until ctx is done or the client is closed.
func (c *Client) Run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(ctx, c.refreshQueue.close)
	defer stop()
	var background sync.WaitGroup
	background.Go(func() { c.refreshTopicsLoop(ctx) })
	defer background.Wait()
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
			if causeOf(err) == causeTimeout {
				background.Go(func() { c.checkIfSlow(ctx) })
			}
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

// waitForRefresh waits for the given time or until RequestRefresh is called, but at least minRefreshInterval. It reports whether
// Run should continue.
func (c *Client) waitForRefresh(ctx context.Context, wait time.Duration) bool {
	minDelay := time.NewTimer(minRefreshInterval)
	defer minDelay.Stop()
	fullDelay := time.NewTimer(wait)
	defer fullDelay.Stop()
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
	case <-fullDelay.C:
	case <-c.refreshNow:
	}
	return true
}

func (c *Client) fetchBrokers(ctx context.Context) error {
	_, err := c.metadata(ctx, brokersRequest())
	return err
}

// brokersRequest returns a request for the broker list without any topics. An empty topic list means "none" from Metadata
// v1 on. In v0 it means "all", but every broker since 0.10 supports v1.
func brokersRequest() *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{}
	return req
}

// metadata sends req, which must name its topics, to any broker and updates the broker list from the response.
func (c *Client) metadata(ctx context.Context, req *kmsg.MetadataRequest) (*kmsg.MetadataResponse, error) {
	ask := c.hedgedMetadata
	if c.isPatient(ctx) {
		ask = c.patientMetadata
	}

	ctx, cancel := dns.WithTimeout(ctx, c.metadataTimeout(ctx, requestTimeout))
	defer cancel()
	req.AllowAutoTopicCreation = false
	requested := time.Now()
	resp, err := ask(ctx, req)
	if errors.Is(err, context.DeadlineExceeded) && c.security.ThrottledSince(requested) {
		return nil, auth.ErrThrottled // backing off has used up the time
	}
	if err != nil {
		return nil, c.classifyError(ctx, req, err)
	}
	if err := checkMetadata(resp); err != nil {
		return nil, err
	}
	c.metadataVersion.Store(int32(resp.Version))
	c.updateBrokers(resp, requested)
	return resp, nil
}

// checkMetadata returns why a response cannot be used, or nil.
func checkMetadata(resp *kmsg.MetadataResponse) error {
	if resp.ErrorCode == 0 && len(resp.Brokers) == 0 {
		return errors.New("the Metadata response lists no brokers")
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

// hedgedMetadata sends req to the broker that responded last, and to one more broker after each failure, or after a delay
// that doubles. Hedging is needed because a broker whose host is gone, or whose packets are dropped, does not refuse
// connections as a dead process does. Abandoned requests end when their dial or read times out in kgo, or when the client
// is closed.
func (c *Client) hedgedMetadata(ctx context.Context, req *kmsg.MetadataRequest) (*kmsg.MetadataResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type timedResponse struct {
		kgo.ResponseShard
		latency time.Duration
	}
	responses := make(chan timedResponse, maxHedges)
	waiting, targets := 0, c.hedgeTargets(len(req.Topics) == 0)
	sendNext := func() {
		if len(targets) == 0 || ctx.Err() != nil {
			return
		}
		clone, broker := *req, targets[0] // copy, because kgo sets the request's version
		targets = targets[1:]
		waiting++
		go func() {
			sentAt := time.Now()
			shard := c.metadataFrom(ctx, broker, &clone)
			responses <- timedResponse{shard, time.Since(sentAt)}
		}()
	}
	sendNext()
	delay := c.pace.hedgeDelay()
	hedgeTimer := time.NewTimer(delay)
	defer hedgeTimer.Stop()
	for {
		select {
		case r := <-responses:
			if r.Err == nil {
				c.lastResponder.Store(r.Meta.NodeID)
				c.noteLatency(r.latency)
				return r.Resp.(*kmsg.MetadataResponse), nil
			}
			c.lastResponder.CompareAndSwap(r.Meta.NodeID, noBroker)
			waiting--
			if sendNext(); waiting == 0 {
				return nil, r.Err
			}
		case <-hedgeTimer.C:
			sendNext()
			delay *= 2
			hedgeTimer.Reset(delay)
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.DeadlineExceeded) {
				return nil, fmt.Errorf("timed out waiting for a Metadata response: %w", ctx.Err())
			}
			return nil, ctx.Err()
		}
	}
}

// hedgeTargets returns the brokers to try, in order: the last one to respond, some other known brokers, and then
// noBroker, which lets kgo choose among all brokers and the seeds. kgoFirst puts noBroker first. Broker refreshes need
// that, because kgo updates its own broker list only from requests that it routes.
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

// metadataFrom sends req to the given broker. For noBroker, kgo tries brokers until one accepts the connection.
func (c *Client) metadataFrom(ctx context.Context, broker int32, req *kmsg.MetadataRequest) kgo.ResponseShard {
	if broker == noBroker {
		return c.kafka.RequestSharded(ctx, req)[0]
	}
	resp, err := c.kafka.Broker(int(broker)).Request(ctx, req)
	return kgo.ResponseShard{Meta: kgo.BrokerMetadata{NodeID: broker}, Resp: resp, Err: err}
}

// updateBrokers stores the brokers in resp and calls the OnBrokers callbacks if they changed. It ignores a response to
// an older request: brokers and topics are refreshed by different goroutines, so responses can arrive out of order.
func (c *Client) updateBrokers(resp *kmsg.MetadataResponse, requested time.Time) {
	next := Brokers{ControllerID: resp.ControllerID, At: requested}
	if resp.Version < 1 {
		next.ControllerID = -1
	}
	if resp.ClusterID != nil {
		next.ClusterID = *resp.ClusterID
	}
	for _, b := range resp.Brokers {
		next.Brokers = append(next.Brokers, Broker{ID: b.NodeID, Host: b.Host, Port: b.Port, Rack: b.Rack})
	}
	slices.SortFunc(next.Brokers, func(a, b Broker) int { return int(a.ID) - int(b.ID) })
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.brokers.Load()
	if requested.Before(before.At) {
		return
	}
	changed := next.ClusterID != before.ClusterID || !slices.EqualFunc(next.Brokers, before.Brokers, equalBrokers)
	if changed {
		for _, fn := range c.onBrokers {
			fn(next)
		}
		c.groupClients.setSeeds(c.seedsWith(next.Brokers))
		c.groupClients.setDeparted(addrsOf(before.Brokers), addrsOf(next.Brokers))
		c.writeQueues.Clear()
	}
	// kgo keeps using a coordinator that has a new address or is cut off from its cluster, until its own broker list
	// shows that. A cut-off broker may answer that refresh, so repeat it while requests fail.
	requestFailed, knownBrokersChanged := c.groupClients.needsRefresh.Swap(false), changed && len(before.Brokers) > 0
	if requestFailed || knownBrokersChanged {
		c.groupClients.get().ForceMetadataRefresh()
	}
	c.brokers.Store(&next)
}

// seedsWith returns the configured seeds and the addresses of the brokers.
func (c *Client) seedsWith(brokers []Broker) []string {
	seeds := slices.Clone(c.seeds)
	for _, addr := range addrsOf(brokers) {
		if !slices.Contains(seeds, addr) {
			seeds = append(seeds, addr)
		}
	}
	return seeds
}

func addrsOf(brokers []Broker) (addrs []string) {
	for _, b := range brokers {
		addrs = append(addrs, net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))))
	}
	return addrs
}

func equalBrokers(a, b Broker) bool {
	if a.ID != b.ID || a.Host != b.Host || a.Port != b.Port || (a.Rack == nil) != (b.Rack == nil) {
		return false
	}
	return a.Rack == nil || *a.Rack == *b.Rack
}

// Close stops Run and fails all pending Refresh calls with ErrClosed.
func (c *Client) Close() {
	c.closeOnce.Do(func() { close(c.closed) })
	c.refreshQueue.close()
	c.kafka.Close()
	c.groupClients.close()
	c.relays.close()
}
