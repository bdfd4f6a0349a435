package demo

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// checkTimeout limits the wait for the sidecar and its broker when the shop opens.
const checkTimeout = 30 * time.Second

// Shop is the running producer and consumers.
type Shop struct {
	addr    string
	stop    context.CancelFunc
	running sync.WaitGroup
}

// Open starts the shop's clients, which connect to addr. The broker must be empty, and create topics on first use.
func Open(addr string, logger *slog.Logger) (*Shop, error) {
	if err := checkBrokers(addr); err != nil {
		return nil, err
	}

	ctx, stop := context.WithCancel(context.Background())
	s := &Shop{addr: addr, stop: stop}

	p := &producer{logger: logger}
	if err := s.start(ctx, "storefront", p.options(), p.run); err != nil {
		return nil, err
	}

	for _, c := range []*consumer{
		{group: "shipping", topic: ordersTopic, process: ship},
		{group: "billing", topic: ordersTopic, process: bill},
		{group: "analytics", topic: clicksTopic, process: analyze},
	} {
		c.logger = logger.With("group", c.group)
		if err := s.start(ctx, c.group+"-1", c.options(), c.run); err != nil {
			s.Close()
			return nil, err
		}
	}
	return s, nil
}

// checkBrokers returns an error unless a client can reach the brokers that addr advertises. The shop's clients would
// retry forever.
func checkBrokers(addr string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(addr))
	if err != nil {
		return err
	}
	defer client.Close()

	ctx, cancel := context.WithTimeout(context.Background(), checkTimeout)
	defer cancel()
	metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client)
	if err != nil {
		return fmt.Errorf("asking %s for its brokers: %w", addr, err)
	}

	for _, broker := range metadata.Brokers {
		_, err := client.Broker(int(broker.NodeID)).Request(ctx, kmsg.NewPtrApiVersionsRequest())
		if err != nil {
			return fmt.Errorf("the broker is not reachable at %s (see --advertise-clients): %w", broker.Host, err)
		}
	}
	return nil
}

// start calls run with a new client, in a goroutine that ends with ctx.
func (s *Shop) start(ctx context.Context, id string, options []kgo.Opt, run func(context.Context, *kgo.Client)) error {
	options = append(options,
		kgo.SeedBrokers(s.addr), kgo.ClientID(id), kgo.AllowAutoTopicCreation(), kgo.WithContext(ctx))
	client, err := kgo.NewClient(options...)
	if err != nil {
		return fmt.Errorf("starting the demo's client %s: %w", id, err)
	}

	s.running.Go(func() {
		defer client.CloseAllowingRebalance()
		run(ctx, client)
	})
	return nil
}

// Close disconnects the clients, without waiting for the sidecar. It is idempotent, and does nothing to a nil Shop.
func (s *Shop) Close() {
	if s == nil {
		return
	}
	s.stop()
	s.running.Wait()
}
