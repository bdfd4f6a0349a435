package coordinator

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
)

const (
	// brokerLimitsInterval is the pause between lookups of the brokers' limits, which change only when those restart.
	brokerLimitsInterval = 10 * time.Minute
	brokerLimitsTimeout  = 15 * time.Second
)

// followBrokerLimits keeps the limits that the operator has not set equal to the brokers', until ctx is done. No request
// waits for it.
func (c *Coordinator) followBrokerLimits(ctx context.Context) {
	defer panics.Recover(func(cause error) {
		c.logger.Error("internal error; the brokers' limits are not followed", "err", cause)
	})

	backoff := time.Second
	for {
		pause := brokerLimitsInterval
		if err := c.readBrokerLimits(ctx); err != nil {
			c.logger.Debug("failed to read the brokers' limits", "err", err)
			pause = backoff
			backoff = min(2*backoff, brokerLimitsInterval)
		}
		if !sleep.For(ctx, pause) {
			return
		}
	}
}

func (c *Coordinator) readBrokerLimits(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, brokerLimitsTimeout)
	defer cancel()

	values, err := lookup.BrokerLimits(ctx, c.upstream, c.config.Group.FromBrokers)
	if err != nil {
		return err
	}
	c.onLoop(func() {
		c.brokerLimits = values
		c.state.UseBrokerLimits(values)
	})
	return nil
}
