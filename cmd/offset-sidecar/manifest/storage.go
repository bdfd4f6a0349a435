package manifest

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Private offsets exist only in the sidecars' data directories. An emptyDir ends with its pod, so it is enough only
// where some pods always stay.

// checkStorage returns an error if ordinary events would lose the only copy of some offsets. join is --join.
func (w *workload) checkStorage(join []string) error {
	isOwnService := func(addr string) bool {
		host, _, _ := strings.Cut(addr, ":")
		service, _, _ := strings.Cut(host, ".")
		return service == w.Name+"-sidecars"
	}
	joinsOthers := w.Shared != w.Name || len(slices.DeleteFunc(slices.Clone(join), isOwnService)) > 0
	if !w.hasPrivateOffsets || !w.NeedsEmptyDir() || joinsOthers {
		return nil
	}
	cause := w.whyAllPodsEnd()
	if cause == "" {
		return nil
	}

	if w.lastingVolume() != nil {
		cause += ", and its pods cannot share the volume " + dataVolume
	}
	return fmt.Errorf("with the --upstream-offsets modes off and import, the only copy of the offsets would be on an "+
		"emptyDir, and be lost: %s %s. Do one of these:\n"+
		"  - Remove those modes, so that Kafka has a copy.\n"+
		"  - Run anchors with those modes, as in examples/kubernetes/anchors.yaml, "+
		"and add --role client --join SERVICE-OF-THE-ANCHORS.\n"+
		"  - %s, and set securityContext.fsGroup so that the sidecar can write to it.\n"+
		"If its pods have such offsets now, save them with 'groups export' first, and restore them with 'groups import'",
		w, cause, w.adviseOnVolume())
}

func (w *workload) adviseOnVolume() string {
	const claim = "a persistentVolumeClaim volume named " + dataVolume
	switch w.Kind {
	case "DaemonSet":
		return "Give it a hostPath volume named " + dataVolume
	case "Job":
		return "Give it a parallelism of 1 and " + claim
	case "CronJob":
		return "Give it concurrencyPolicy: Forbid, a parallelism of 1 and " + claim
	case "Deployment":
		return "Give it one replica, the strategy Recreate and " + claim +
			", or make it a StatefulSet with a volumeClaimTemplate of that name"
	}
	return "Use a StatefulSet with a volumeClaimTemplate named " + dataVolume
}

// NeedsEmptyDir reports whether the sidecar stores data, and the input does not give each pod a lasting volume for that.
func (w *workload) NeedsEmptyDir() bool {
	hasClaimTemplate := slices.ContainsFunc(items(w.object, "spec", "volumeClaimTemplates"), func(claim *yaml.Node) bool {
		return objectName(claim) == dataVolume
	})
	volume := w.lastingVolume()
	isOnEachNode := nodeAt(volume, "hostPath") != nil
	isUnshared := volume != nil && w.runsOnePodAtATime()
	return w.StoresData && !hasClaimTemplate && !isOnEachNode && !isUnshared
}

// lastingVolume returns the pods' data volume if it outlasts them, or nil. Only a DaemonSet's pod is sure to find a hostPath again.
func (w *workload) lastingVolume() *yaml.Node {
	volume := named(items(w.spec(), "volumes"), dataVolume)
	isOnItsNode := w.Kind == "DaemonSet" && nodeAt(volume, "hostPath") != nil
	if isOnItsNode || nodeAt(volume, "persistentVolumeClaim") != nil {
		return volume
	}
	return nil
}

func (w *workload) runsOnePodAtATime() bool {
	switch w.Kind {
	case "Job", "CronJob":
		return !w.podsOverlap()
	case "DaemonSet":
		return false
	}
	controller := w.controller()
	stopsFirst := w.Kind == "StatefulSet" || text(controller, "spec", "strategy", "type") == "Recreate"
	mayGrow := slices.ContainsFunc(w.autoscalers(), func(scaler *yaml.Node) bool {
		return cmp.Or(text(scaler, "spec", "maxReplicas"), text(scaler, "spec", "maxReplicaCount")) != "1"
	})
	return stopsFirst && !mayGrow && numberAt(controller, 1, "spec", "replicas") <= 1
}

// whyAllPodsEnd returns how a deploy or an autoscaler ends all of the workload's pods at once, or "".
func (w *workload) whyAllPodsEnd() string {
	controller := w.controller()
	if strings.HasSuffix(w.Kind, "Job") {
		return "has no pod left after each run"
	}
	if text(controller, "spec", "strategy", "type") == "Recreate" {
		return "has the strategy Recreate, so each deploy ends all its pods"
	}

	pods := numberAt(controller, 1, "spec", "replicas")
	if w.Kind == "DaemonSet" {
		pods = math.MaxInt32
	}
	for _, scaler := range w.autoscalers() {
		pods = fewestPods(scaler)
		if pods <= 1 {
			return fmt.Sprintf("can be left with one pod or none by the %s %s", text(scaler, "kind"), objectName(scaler))
		}
	}

	switch {
	case pods <= 1:
		return "has no more than one pod, which any eviction replaces"
	case maxUnavailable(controller, pods) >= pods:
		return "has a maxUnavailable that lets a deploy end all its pods"
	}
	return ""
}

// controller returns the object that has the replicas and the strategy: the workload, or a Rollout that refers to it.
func (w *workload) controller() *yaml.Node {
	if rollouts := w.scalers("Rollout"); len(rollouts) > 0 {
		return rollouts[0]
	}
	return w.object
}

func (w *workload) autoscalers() []*yaml.Node {
	controller := w.controller()
	target := strings.ToLower(text(controller, "kind") + "/" + objectName(controller))
	return slices.Concat(w.findNearby("HorizontalPodAutoscaler", byTarget, target), w.findNearby("ScaledObject", byTarget, target))
}

// fewestPods returns to how few pods an autoscaler can scale its workload.
func fewestPods(scaler *yaml.Node) int {
	if text(scaler, "kind") == "ScaledObject" {
		return numberAt(scaler, numberAt(scaler, 0, "spec", "minReplicaCount"), "spec", "idleReplicaCount")
	}
	return numberAt(scaler, 1, "spec", "minReplicas")
}

// maxUnavailable returns how many of so many pods a rolling update may end at once, or 0 for the default.
func maxUnavailable(controller *yaml.Node, pods int) int {
	roundedDown := cmp.Or(text(controller, "spec", "strategy", "rollingUpdate", "maxUnavailable"),
		text(controller, "spec", "strategy", "canary", "maxUnavailable"))
	roundedUp := text(controller, "spec", "updateStrategy", "rollingUpdate", "maxUnavailable")

	digits, isPercentage := strings.CutSuffix(cmp.Or(roundedDown, roundedUp), "%")
	number, _ := strconv.Atoi(digits)
	switch {
	case !isPercentage:
		return number
	case roundedUp != "":
		return (number*pods + 99) / 100
	}
	return number * pods / 100
}

// numberAt returns the number at a path, or else a default.
func numberAt(node *yaml.Node, defaultValue int, path ...string) int {
	number, err := strconv.Atoi(text(node, path...))
	if err != nil {
		return defaultValue
	}
	return number
}
