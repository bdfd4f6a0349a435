package manifest

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// checkPodResources returns an error if Kubernetes would reject the pod because the sidecar does not fit into its
// spec.resources. It warns if the sidecar could take memory that the application needs.
func (w *workload) checkPodResources() error {
	for _, resource := range []string{"cpu", "memory"} {
		if err := w.checkRequests(resource, w.Requests[resource]); err != nil {
			return err
		}
	}

	pod := nodeAt(w.spec(), "resources")
	limit := text(pod, "limits", "memory")
	hasNoLimit := func(container *yaml.Node) bool { return text(container, "resources", "limits", "memory") == "" }
	isShared := slices.ContainsFunc(items(w.spec(), "containers"), hasNoLimit)
	isExceeded := thousandths(limit) < w.peak("memory", "limits", w.Limits["memory"])
	if limit != "" && (isShared || isExceeded) {
		w.warn("the sidecar may use up to %s of the pod's spec.resources.limits.memory, which is %s. "+
			"Check that this leaves enough for the application.", w.Limits["memory"], limit)
	}
	return nil
}

// checkPodResources returns an error if Kubernetes would reject the Job because its own containers do not fit into the
// pod's spec.resources.
func (j *backfillJob) checkPodResources() error {
	const observers = 2
	for _, resource := range []string{"cpu", "memory"} {
		limit := text(j.spec(), "resources", "limits", resource)
		if limit != "" && thousandths(limit) < thousandths(j.Limits[resource]) {
			return fmt.Errorf("the pods of %s have spec.resources.limits.%s: %s, which is below the worker's limit of %s. "+
				"Raise it in the input, or lower the worker's with --limits", j, resource, limit, j.Limits[resource])
		}

		added := thousandths(j.Requests[resource]) + observers*thousandths(j.ObserverRequests()[resource])
		if err := j.checkRequests(resource, formatQuantity(resource, added)); err != nil {
			return err
		}
	}
	return nil
}

// ObserverRequests returns the requests of 'worker guard' and 'worker wait'.
func (*backfillJob) ObserverRequests() map[string]string {
	return map[string]string{"cpu": "10m", "memory": "16Mi"}
}

// checkRequests returns an error if the pod's spec.resources do not cover its containers and an added request.
func (w *workload) checkRequests(resource, added string) error {
	needed := w.peak(resource, "requests", added)
	for _, field := range []string{"requests", "limits"} {
		if amount := text(w.spec(), "resources", field, resource); amount != "" && thousandths(amount) < needed {
			return fmt.Errorf("the pods of %s have spec.resources.%s.%s: %s, but with the sidecar's %s their "+
				"containers request %s. Raise it to that, or lower the sidecar's --requests",
				w, field, resource, amount, added, formatQuantity(resource, needed))
		}
	}
	return nil
}

// peak returns the highest sum of the requests or limits of containers that run together, in thousandths.
func (w *workload) peak(resource, field, ofSidecar string) int64 {
	var running, highest int64
	for i, container := range w.containers() {
		if i == len(w.earlyContainers()) {
			running += thousandths(ofSidecar)
		}

		// A request defaults to the limit.
		resources := nodeAt(container, "resources")
		amount := thousandths(cmp.Or(text(resources, field, resource), text(resources, "limits", resource)))
		highest = max(highest, running+amount)

		isInit := slices.Contains(items(w.spec(), "initContainers"), container)
		if !isInit || text(container, "restartPolicy") == "Always" {
			running += amount
		}
	}
	return highest
}

// formatQuantity is the reverse of thousandths. It rounds up.
func formatQuantity(resource string, amount int64) string {
	if resource == "cpu" {
		return fmt.Sprintf("%dm", amount)
	}
	const mebibyte = 1000 << 20
	return fmt.Sprintf("%dMi", (amount+mebibyte-1)/mebibyte)
}

// isGuaranteed reports whether the application's containers put the pod in the QoS class Guaranteed.
func (w *workload) isGuaranteed() bool {
	for _, container := range w.containers() {
		var fields struct {
			Resources struct{ Requests, Limits map[string]string }
		}
		err := container.Decode(&fields)
		if err != nil || !requestsEqualLimits(fields.Resources.Requests, fields.Resources.Limits) {
			return false
		}
	}
	return true
}

// requestsEqualLimits reports whether CPU and memory have limits, and requests that equal them or default to them.
func requestsEqualLimits(requests, limits map[string]string) bool {
	for _, resource := range []string{"cpu", "memory"} {
		limit := limits[resource]
		request := cmp.Or(requests[resource], limit)
		if limit == "" || thousandths(request) != thousandths(limit) {
			return false
		}
	}
	return true
}

// thousandths converts a Kubernetes quantity to thousandths of its unit.
func thousandths(quantity string) int64 {
	factors := map[string]float64{
		"m": 1e-3, "": 1, "k": 1e3, "M": 1e6, "G": 1e9, "T": 1e12,
		"Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30, "Ti": 1 << 40,
	}
	suffix := strings.TrimLeft(quantity, "0123456789.e+")
	number, _ := strconv.ParseFloat(strings.TrimSuffix(quantity, suffix), 64)
	return int64(number*factors[suffix]*1000 + 0.5)
}
