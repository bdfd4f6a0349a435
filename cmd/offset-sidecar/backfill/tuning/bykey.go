package tuning

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/preflight"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
)

// KeyCautions names the applications that must not use --by-key. Every plan prints it.
const KeyCautions = `Do not use --by-key for an application that:
  - ignores offsets below the highest that it has stored. It would lose most records in silence, with exit code 0.
  - has state, an order or files that span the keys of a partition, as a sink that names files by offset does.
  - keeps its own position, for example in its database. That is refused unless a range starts with its log.`

// HoldProduction waits for --final-wait, during which production must stand still unless --assume-paused is set.
func (o Options) HoldProduction(ctx context.Context, k *remote.Kafka, file rangefile.File) error {
	if !o.AssumePaused {
		return preflight.HoldProduction(ctx, k, file, o.FinalWait, o.StallTimeout)
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(o.FinalWait):
		return nil
	}
}
