package backfill

import (
	"context"
	"fmt"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/stray"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// watchProduction is like [stray.Watch], and sends the reason for stopping the backfill to found.
func watchProduction(ctx context.Context, config *settings.Config, id string, found chan<- error) error {
	return stray.Watch(ctx, config, id, func(members string) {
		found <- fmt.Errorf("a consumer on this host has joined production's group %s (%s), so the copy was "+
			"stopped. If production has just started here, run the command again. Otherwise the copy has an "+
			"address of its own, and may have processed some of production's records: make it use "+
			"KAFKA_BOOTSTRAP_SERVERS",
			phrase.Group(id), members)
	})
}
