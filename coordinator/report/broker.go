package report

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
)

// FromBroker returns what the Kafka protocol alone reveals about a group: its state, members and offsets.
func FromBroker(ctx context.Context, broker api.Upstream, id string) (*Report, error) {
	r := &Report{Now: time.Now(), Home: ownership.Upstream.String()}
	r.Group = id
	switch err := r.describeUpstream(ctx, broker); {
	case err != nil || !r.Known:
		return r, err
	case r.Reason == ReasonShare:
		return r, r.fetchShareOffsets(ctx, broker)
	}
	return r, r.fetchCommitted(ctx, broker)
}
