package job

import (
	"fmt"
	"slices"
	"syscall"
)

// The application's containers are native sidecars. Kubernetes stops them after the part's result, and a pod succeeds
// however they end. Only the pod's status shows whether they have stored their last work.

const (
	guardContainer = "offset-sidecar-guard" // the application's containers follow it
	waitContainer  = "offset-sidecar-wait"

	// A container's exit status reports a signal as a shell does.
	exitTerminated = 128 + int(syscall.SIGTERM)
	exitKilled     = 128 + int(syscall.SIGKILL)
)

// noteEnds records how the application has ended in the pods that have succeeded. They may be gone before the Job ends.
func (w *waiter) noteEnds(pods []object) {
	for _, pod := range pods {
		if problem, isKnown := w.ends[pod.part()]; pod.Status.Phase == "Succeeded" && (!isKnown || problem != "") {
			w.ends[pod.part()] = whyUnclean(&pod, w.job.applicationContainers())
		}
	}
}

// doubtAbout returns why a part that Kubernetes counts as completed may have lost its last work, or "".
func (w *waiter) doubtAbout(part string) string {
	if _, isAccepted := w.job.workerFlag("accept-any-exit"); isAccepted || w.invocation.Bool("accept-any-exit") {
		return ""
	}
	if problem, isKnown := w.ends[part]; isKnown {
		return problem
	}
	return "its pod is gone, so nothing shows how the application has ended"
}

// applicationContainers returns the names of a Job's containers that come from the workload's own.
func (o *object) applicationContainers() (names []string) {
	for _, container := range o.Spec.Template.Spec.InitContainers {
		names = append(names, container.Name)
	}
	return names[slices.Index(names, guardContainer)+1:]
}

// whyUnclean returns "" if each of some containers has ended with 0 or the status of SIGTERM.
func whyUnclean(pod *object, containers []string) string {
	result := statusOf(pod.Status.ContainerStatuses, waitContainer).State.Terminated
	for _, name := range containers {
		status := statusOf(pod.Status.InitContainerStatuses, name)
		end := status.State.Terminated

		// A crash after the result is not noticed by the worker, and the kubelet may have restarted the container.
		previous := status.LastState.Terminated
		hasCrashed := previous != nil && !previous.isClean()
		if hasCrashed && result != nil && !previous.FinishedAt.Before(result.FinishedAt) {
			end = previous
		}

		switch {
		case end == nil:
			return fmt.Sprintf("pod %s does not show how its container %s has ended", pod.Metadata.Name, name)
		case end.ExitCode == exitKilled:
			return fmt.Sprintf("its container %s was killed (exit status %d). It may ignore SIGTERM, or need more memory or "+
				"a higher terminationGracePeriodSeconds; see 'kubectl describe pod %s'", name, end.ExitCode, pod.Metadata.Name)
		case !end.isClean():
			return fmt.Sprintf("its container %s did not end cleanly (exit status %d); see 'kubectl logs %s -c %[1]s'",
				name, end.ExitCode, pod.Metadata.Name)
		}
	}
	return ""
}

func (t *termination) isClean() bool { return t.ExitCode == 0 || t.ExitCode == exitTerminated }

// statusOf returns the status of a container, which is zero if there is none.
func statusOf(statuses []containerStatus, name string) containerStatus {
	for _, status := range statuses {
		if status.Name == name {
			return status
		}
	}
	return containerStatus{}
}
