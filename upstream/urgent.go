package upstream

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A broker serves the requests on a connection one after another, so on the shared one each waits for all before it. An
// urgent request (api.WithUrgency) therefore gets a connection of the relay pool to itself. If it cannot have one, or
// the coordinator has moved, it takes the usual way.

// maxUrgentRequests limits how many have such a connection at a time, so that a mass start opens few.
const maxUrgentRequests = 16

// errUsualWay means that an urgent request must be sent like any other.
var errUsualWay = errors.New("the request has no connection of its own")

// aloneVersions has the requests that can have a connection to themselves, with their versions in groupVersions.
var aloneVersions = map[kmsg.Key]int16{
	kmsg.OffsetCommit: 8, kmsg.OffsetFetch: 7, kmsg.FindCoordinator: 3, kmsg.Heartbeat: 4, kmsg.DescribeGroups: 5,
	kmsg.DeleteGroups: 2, kmsg.OffsetDelete: 0,
}

// takeUrgentSlot reports whether one more request may have its own connection. The caller must then free the slot.
func (c *Client) takeUrgentSlot() bool {
	select {
	case c.urgentSlots <- struct{}{}:
		return true
	default:
		return false
	}
}

func (c *Client) freeUrgentSlot() { <-c.urgentSlots }

// sendUrgently sends a request for one group to its coordinator, or returns errUsualWay.
func (c *Client) sendUrgently(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	_, isSupported := aloneVersions[kmsg.Key(req.Key())]
	if !isSupported || !api.IsUrgent(ctx) {
		return nil, errUsualWay
	}
	group, isSingle := api.SingleGroup(req)
	if !isSingle {
		return nil, errUsualWay
	}

	addr, err := c.lastCoordinatorOf(ctx, group)
	if err != nil {
		return nil, errUsualWay
	}
	response, err := c.exchangeUrgently(ctx, addr, req)
	if err != nil && !errors.Is(err, errNoUrgentSlot) {
		c.relays.noteOutcome(group, addr, req, nil)
	}

	// The usual way would take as long again, and a commit that has timed out may still arrive.
	if errors.Is(err, os.ErrDeadlineExceeded) && !errors.Is(err, errConnect) {
		return nil, err
	}
	if err != nil {
		c.log.Debug("urgent request takes the usual way", "api", kmsg.NameForKey(req.Key()), "err", err)
		return nil, errUsualWay
	}

	c.relays.noteOutcome(group, addr, req, response)
	if coordinatorGone(response) {
		return nil, errUsualWay
	}
	return response, nil
}

// askAnyBroker sends a FindCoordinator request.
func (c *Client) askAnyBroker(ctx context.Context, req *kmsg.FindCoordinatorRequest) (kmsg.Response, error) {
	if api.IsUrgent(ctx) {
		_, addr := c.patientTarget()
		if response, err := c.exchangeUrgently(ctx, addr, req); err == nil {
			return response, nil
		}
	}
	return c.sendPooled(ctx, req)
}

// These errors mean that a request has not been sent.
var (
	errNoUrgentSlot = errors.New("too many urgent requests")
	errConnect      = errors.New("connect")
)

// exchangeUrgently is exchangeAlone within maxUrgentRequests.
func (c *Client) exchangeUrgently(ctx context.Context, addr string, req kmsg.Request) (kmsg.Response, error) {
	if !c.takeUrgentSlot() {
		return nil, errNoUrgentSlot
	}
	defer c.freeUrgentSlot()
	return c.exchangeAlone(ctx, addr, req)
}

// exchangeAlone sends one of aloneVersions on a connection that carries nothing else.
func (c *Client) exchangeAlone(ctx context.Context, addr string, req kmsg.Request) (kmsg.Response, error) {
	for {
		// TLS and a login take several round trips.
		dialCtx, cancel := dns.WithTimeout(ctx, requestTimeout+c.ExtraWait())
		conn, isNew, err := c.relayConnTo(dialCtx, addr)
		cancel()
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errConnect, err)
		}

		// The broker may have closed the connection while it was idle.
		response, err := c.exchangeOn(ctx, conn, req)
		if isNew || !isClosedByPeer(err) {
			return response, err
		}
	}
}

// exchangeOn sends a request on a connection, and then closes that or returns it to the pool.
func (c *Client) exchangeOn(ctx context.Context, conn *relayConn, req kmsg.Request) (kmsg.Response, error) {
	newest, isServed := conn.versions[req.Key()]
	if !isServed {
		c.relays.put(conn)
		return nil, kerr.UnsupportedVersion
	}

	sendBy, err := c.sendDeadline(ctx, req)
	if err != nil {
		c.relays.put(conn)
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, c.pace.timeout(requestTimeout+c.ExtraWait()))
	defer cancel()
	req.SetVersion(min(aloneVersions[kmsg.Key(req.Key())], newest))
	sentAt := time.Now()
	response, err := conn.roundTrip(ctx, c.config.ClientID, req, sendBy)
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	c.pace.noteRoundTrip(time.Since(sentAt))
	c.relays.put(conn)
	return response, nil
}

// isListed reports whether an address is that of a broker in the last broker list.
func (c *Client) isListed(addr string) bool {
	return slices.Contains(addrsOf(c.Brokers().Brokers), addr)
}

// RefreshUrgently is like Refresh, but blocks, and does not wait for the refreshes that are in flight.
func (c *Client) RefreshUrgently(ctx context.Context, names []string, ids [][16]byte) error {
	results := make(chan error, 2)
	refresh := func() { c.Refresh(names, ids, func(err error) { results <- err }) }

	attempts := 1
	if c.takeUrgentSlot() {
		attempts++
		go func() {
			defer c.freeUrgentSlot()
			results <- c.fetchTopics(api.WithUrgency(context.WithoutCancel(ctx)), names, ids)
		}()

		// That attempt asks a single broker, which may hang.
		hedge := time.AfterFunc(c.pace.hedgeDelay(), refresh)
		defer hedge.Stop()
	} else {
		refresh()
	}

	var err error
	for range attempts {
		select {
		case err = <-results:
		case <-ctx.Done():
			return ctx.Err()
		}
		if err == nil {
			break
		}
	}
	return err
}
