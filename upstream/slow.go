package upstream

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Short timeouts and hedging find a live broker quickly. But if all brokers are slow, they only add load, and no response
// is ever used. So after a refresh has timed out, one broker is asked patiently. From a slow response until a fast one,
// all requests are patient, and none is hedged. Lists of all topics always are, because they take any broker long.

const (
	slowLatency    = 2 * time.Second  // a Metadata request that takes longer shows a slow cluster
	patientTimeout = 20 * time.Second // for a patient request, with its dial

	roundTripKeptFor = 15 * time.Second // before a faster one replaces it
	maxExtraWait     = 10 * time.Second // keeps a response within the clients' own timeouts
)

// pace is what the client knows about the speed of the brokers. It is safe for concurrent use.
type pace struct {
	latency  atomic.Int64  // of the last successful Metadata request, other than a list; 0 after a patient one has failed
	checking atomic.Bool   // checkIfSlow is running
	turn     atomic.Uint32 // selects the broker for patient requests while there is no lastResponder

	slowest atomic.Pointer[roundTrip] // of the recent requests whose time is measured
}

type roundTrip struct {
	took time.Duration
	at   time.Time
}

// noteRoundTrip records how long a broker has taken to respond. If calls overlap, any of them may count.
func (p *pace) noteRoundTrip(took time.Duration) {
	last := p.slowest.Load()
	if last == nil || took >= last.took || time.Since(last.at) > roundTripKeptFor {
		p.slowest.Store(&roundTrip{took: took, at: time.Now()})
	}
}

// ExtraWait returns how much longer than usual to wait for something that needs the brokers: four times their slowest
// recent response, but at most 10 s.
func (c *Client) ExtraWait() time.Duration {
	slowest := c.pace.slowest.Load()
	if slowest == nil {
		return 0
	}
	return min(4*slowest.took, maxExtraWait)
}

func (p *pace) isSlow() bool { return time.Duration(p.latency.Load()) > slowLatency }

// hedgeDelay returns how long to wait for a response before another broker is tried too.
func (p *pace) hedgeDelay() time.Duration {
	return max(minHedgeDelay, 2*time.Duration(p.latency.Load()))
}

// timeout returns usual, or more if the cluster is slow.
func (p *pace) timeout(usual time.Duration) time.Duration {
	if p.isSlow() {
		return patientTimeout
	}
	return usual
}

// isPatient reports whether a Metadata request goes to one broker, on a connection of its own.
func (c *Client) isPatient(ctx context.Context) bool { return c.pace.isSlow() || api.IsUrgent(ctx) }

// metadataTimeout returns usual, or more for a patient request.
func (c *Client) metadataTimeout(ctx context.Context, usual time.Duration) time.Duration {
	if c.isPatient(ctx) {
		return patientTimeout
	}
	return usual
}

// noteLatency records how long a Metadata request has taken.
func (c *Client) noteLatency(latency time.Duration) {
	c.pace.noteRoundTrip(latency)
	c.pace.latency.Store(int64(latency))
	c.groupClients.setPatient(c.pace.isSlow())
}

// checkIfSlow asks one broker patiently, unless it is already doing so.
func (c *Client) checkIfSlow(ctx context.Context) {
	if c.pace.checking.Swap(true) {
		return
	}
	defer c.pace.checking.Store(false)

	if _, err := c.patientMetadata(ctx, brokersRequest()); err == nil {
		c.RequestRefresh()
	}
}

// patientMetadata sends req to one broker.
func (c *Client) patientMetadata(ctx context.Context, req *kmsg.MetadataRequest) (resp *kmsg.MetadataResponse, err error) {
	var latency time.Duration
	err = c.askPatiently(ctx, req, func(conn *relayConn) error {
		sentAt := time.Now()
		response, err := wire.RoundTrip(conn, c.config.ClientID, req, maxResponseBytes)
		if err == nil {
			resp = response.(*kmsg.MetadataResponse)
			latency = time.Since(sentAt)
		}
		return err
	})
	c.noteLatency(latency)
	return resp, err
}

// listAllTopics asks one broker for all topics. Only those that withPartitions selects, which may be nil, have partitions.
func (c *Client) listAllTopics(
	ctx context.Context, withPartitions func(wire.ListedTopic) bool,
) (*kmsg.MetadataResponse, error) {
	req := &wire.TopicListRequest{WithPartitions: withPartitions}
	var list *wire.TopicList
	err := c.askPatiently(ctx, &req.MetadataRequest, func(conn *relayConn) (err error) {
		list, err = req.RoundTrip(conn, c.config.ClientID)
		return err
	})
	if err != nil {
		return nil, c.classifyError(ctx, req, err)
	}
	return &list.MetadataResponse, checkMetadata(&list.MetadataResponse)
}

// askPatiently sets the version of req, and calls exchange with a connection to one broker. It tries another only if
// that fails before patientTimeout.
func (c *Client) askPatiently(ctx context.Context, req *kmsg.MetadataRequest, exchange func(*relayConn) error) (err error) {
	ctx, cancel := dns.WithTimeout(ctx, patientTimeout)
	defer cancel()
	go func() {
		select {
		case <-c.closed:
			cancel()
		case <-ctx.Done():
		}
	}()

	const attempts = 3
	for range attempts {
		node, addr := c.patientTarget()
		if err = c.exchangeWith(ctx, addr, req, exchange); err == nil {
			return nil
		}
		c.lastResponder.CompareAndSwap(node, noBroker)
		c.pace.turn.Add(1)
		if ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
	}
	return err
}

// patientTarget returns the broker that has responded last, or else the one whose turn it is.
func (c *Client) patientTarget() (node int32, addr string) {
	brokers := c.Brokers().Brokers
	last := c.lastResponder.Load()
	if at := slices.IndexFunc(brokers, func(b Broker) bool { return b.ID == last }); at >= 0 {
		return last, addrsOf(brokers[at : at+1])[0]
	}
	addrs := c.seedsWith(brokers)
	return last, addrs[c.pace.turn.Load()%uint32(len(addrs))]
}

func (c *Client) exchangeWith(
	ctx context.Context, addr string, req *kmsg.MetadataRequest, exchange func(*relayConn) error,
) error {
	conn, isNew, err := c.relayConnTo(ctx, addr)
	if err != nil {
		return err
	}
	newest, isServed := conn.versions[req.Key()]
	if !isServed {
		_ = conn.Close()
		return kerr.UnsupportedVersion
	}
	readable, _ := wire.MaxRewriteVersion(req.Key())
	req.Version = min(newest, readable)

	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	err = exchange(conn)
	if isOpen := stop(); isOpen && err == nil {
		c.relays.put(conn)
	} else {
		_ = conn.Close()
	}

	// The broker may have closed the connection while it was idle.
	if !isNew && isClosedByPeer(err) && ctx.Err() == nil {
		return c.exchangeWith(ctx, addr, req, exchange)
	}
	return err
}
