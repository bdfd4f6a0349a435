package job

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// The Job replaces a pod only once that has ended, because two copies of one part would overtake each other. A node that is
// lost never reports the end.

// overdueAfter is how long a pod may outlast its grace period before its node counts as lost.
const overdueAfter = time.Minute

const outOfService = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"

// reportLostNodes prints each part that waits for its node, and what frees it.
func (w *waiter) reportLostNodes(ctx context.Context, pods []object) {
	pods = slices.DeleteFunc(pods, func(pod object) bool {
		hasEnded := pod.Status.Phase == "Succeeded" || pod.Status.Phase == "Failed"

		// Kubernetes takes a pod's readiness away when it loses its node.
		return hasEnded || pod.Spec.NodeName == "" || (pod.condition("Ready") != nil && !isOverdue(pod))
	})
	if len(pods) == 0 {
		return
	}

	// A user who may not read nodes learns of the loss when Kubernetes tries to delete the pod.
	args := []string{"nodes"}
	for _, pod := range pods {
		args = append(args, pod.Spec.NodeName)
	}
	nodes, _ := w.get(ctx, args...)

	for _, pod := range pods {
		name := pod.Spec.NodeName
		i := slices.IndexFunc(nodes, func(n object) bool { return n.Metadata.Name == name })
		isUp := i >= 0 && nodes[i].condition("Ready") != nil
		isDown := i >= 0 && !isUp
		switch {
		case isUp && isOverdue(pod):
			// The taint would evict every pod of a working node.
			w.printOnce(fmt.Sprintf("The Job waits for the deleted pod of part %s, which does not end, although its node %s "+
				"is ready. Look for the cause in its events:\n  %s", pod.part(), name,
				w.commandLine("describe", "pod", pod.Metadata.Name, "--namespace", w.job.Metadata.Namespace)))
		case isDown || isOverdue(pod):
			w.printOnce(fmt.Sprintf("Part %s has lost its node %s, and the Job waits for that, because the copy may still run "+
				"there. Once you have made sure that the machine is off, this starts the part again elsewhere:\n  %s\n"+
				"If the node comes back, remove that taint:\n  %s", pod.part(), name,
				w.commandLine("taint", "nodes", name, outOfService), w.commandLine("taint", "nodes", name, outOfService+"-")))
		}
	}
}

// isOverdue reports whether a deleted pod should long have ended. Its timestamp is the end of its grace period.
func isOverdue(pod object) bool {
	deadline := pod.Metadata.DeletionTimestamp
	return !deadline.IsZero() && time.Since(deadline) > overdueAfter
}

func (k *kubectl) commandLine(args ...string) string {
	return phrase.Command{Args: slices.Concat([]string{"kubectl"}, k.flags, args)}.String()
}
