package job

import (
	"fmt"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// reportProgress prints how far the Job is, and why any of its pods cannot start.
func (w *waiter) reportProgress(pods []object) {
	pending := 0
	var obstacles []string
	for _, pod := range pods {
		if pod.Status.Phase == "Pending" && pod.Metadata.DeletionTimestamp.IsZero() {
			pending++
			obstacles = append(obstacles, pod.obstacles()...)
		}
	}

	// Kubernetes counts a pending pod as active.
	status := w.job.Status
	active := fmt.Sprintf("%d running", max(status.Active-pending, 0))
	if pending > 0 {
		active += fmt.Sprintf(", %d not started", pending)
	}
	w.printOnce(fmt.Sprintf("%d of %s done, %s, %s.", status.Succeeded, phrase.Quantity(w.job.Spec.Completions, "part"),
		active, phrase.Quantity(status.Failed, "failed attempt")))

	for _, obstacle := range obstacles {
		w.printOnce("A pod cannot start: " + obstacle)
	}
}

// obstacles returns why a pending pod does not start, in words that are the same for all pods with that problem.
func (o *object) obstacles() (all []string) {
	for _, c := range o.Status.Conditions {
		if c.Type == "PodScheduled" && c.Status == "False" {
			all = append(all, fmt.Sprintf("it has no node (%s). %s", c.Reason, c.Message))
		}
	}

	for _, c := range slices.Concat(o.Status.InitContainerStatuses, o.Status.ContainerStatuses) {
		switch waiting := c.State.Waiting; waiting.Reason {
		case "", "PodInitializing", "ContainerCreating":
		case "CrashLoopBackOff": // its message has only the pod's name and the delay
			all = append(all, fmt.Sprintf("container %s keeps failing; see its log.", c.Name))
		default:
			all = append(all, fmt.Sprintf("container %s has %s. %s", c.Name, waiting.Reason, waiting.Message))
		}
	}
	return all
}
