package groups

import (
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// checkClockTimes refuses a time of day without a zone in any of the flags, if the command runs in a pod that has no
// zone either. Under 'kubectl exec', the operator's 14:05 is rarely 14:05 UTC. A date without a zone is more likely to
// come from a script or from the pod's log, so it only causes a warning.
func checkClockTimes(c *subcommand.Invocation, flags ...string) error {
	if !c.IsInPodWithoutZone() {
		return nil
	}

	for _, flag := range flags {
		switch text := c.String(flag); {
		case phrase.IsTimeOfDay(text):
			return exit.UsageError(fmt.Errorf("--%s %q: this pod has no time zone, and its clock shows %s UTC. "+
				"Add your offset from UTC, as in 14:05+01:00 if your clock is an hour ahead, or 14:05Z for UTC itself. "+
				"A duration such as 10m needs no zone, and TZ in the container sets one", flag, text, time.Now().Format("15:04")))
		case phrase.DependsOnZone(text):
			c.Warnf("--%s %q is read as UTC; for another zone, add its offset, as in 2026-01-31T14:05+01:00\n", flag, text)
		}
	}
	return nil
}
