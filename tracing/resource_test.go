package tracing

import (
	"strings"
	"testing"
)

func TestResourceNamesThePodAndKeepsItsServiceBesideAnApplication(t *testing.T) {
	t.Setenv("POD_NAME", "orders-1")
	t.Setenv("POD_NAMESPACE", "")
	t.Setenv("OTEL_SERVICE_NAME", "orders")
	t.Setenv("OTEL_RESOURCE_ATTRIBUTES", "service.instance.id=app,team=shop")

	for sharesEnvironment, want := range map[bool][]string{
		false: {"k8s.pod.name=orders-1", "team=shop", "service.name=orders", "service.instance.id=app"},
		true:  {"k8s.pod.name=orders-1", "team=shop", "service.name=offset-sidecar", "service.instance.id=node"},
	} {
		res, err := newResource("1", "node", "prod", sharesEnvironment)
		for _, attribute := range append(want, "k8s.namespace.name=prod") {
			if err != nil || !strings.Contains(res.String(), attribute) {
				t.Errorf("sharing is %v: got %v and %v, want %s", sharesEnvironment, res, err, attribute)
			}
		}
	}
}
