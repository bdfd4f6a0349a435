package worker

import (
	"context"
	"fmt"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/stray"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// A worker without a child has no launcher, and so does these parts of the launcher's work itself.

// podState is what only such a worker has.
type podState struct {
	stopWatching context.CancelFunc
	warnings     []string
}

// watchProduction fails the part if the application joins the real group. It must be called before that can start.
func (a *attempt) watchProduction(ctx context.Context) {
	ctx, stop := context.WithCancel(ctx)
	a.pod = &podState{stopWatching: stop}
	if a.filter.Progress().Phase.IsFinal() {
		return
	}

	err := stray.Watch(ctx, a.config, a.Group, func(members string) {
		a.filter.Fail(part.Failuref(part.Unsupported, "a consumer in this pod has joined production's group %s (%s), so "+
			"the pod is stopped. The application has an address of its own, as in its image or in a file, and may have "+
			"processed some of production's records: make it take its brokers from the variable that 'manifest' has changed",
			phrase.Group(a.Group), members))
	})
	if err != nil {
		a.pod.warnings = []string{
			fmt.Sprintf("only --join-timeout will stop an application that joins production's group: %v", err),
		}
	}
}

// completeStatus adds what 'worker wait' prints in the launcher's place, and ends the watch once it has served.
func (a *attempt) completeStatus(status *Status) {
	if status.Joined || status.Phase.IsFinal() {
		a.pod.stopWatching()
	}
	status.Warnings = slices.Concat(a.pod.warnings, status.Warnings)
}
