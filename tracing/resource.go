package tracing

import (
	"cmp"
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/resource"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
)

// newResource returns the OpenTelemetry resource that identifies this sidecar. The OTEL_ variables override its
// attributes, except for those of the service if an application shares these variables.
func newResource(version, node, namespace string, sharesEnvironment bool) (*resource.Resource, error) {
	service := resource.WithAttributes(
		semconv.ServiceName("offset-sidecar"), semconv.ServiceVersion(version), semconv.ServiceInstanceID(node))

	// Of two options, the later one wins.
	options := []resource.Option{
		resource.WithTelemetrySDK(), resource.WithHost(), resource.WithAttributes(podAttributes(namespace)...),
		service, resource.WithFromEnv(),
	}
	if sharesEnvironment {
		options = append(options, service)
	}
	return resource.New(context.Background(), options...)
}

// podAttributes returns what --namespace and the variables of the Kubernetes manifests say about this pod.
func podAttributes(namespace string) (all []attribute.KeyValue) {
	for key, value := range map[attribute.Key]string{
		semconv.K8SPodNameKey:       getenv("POD_NAME"),
		semconv.K8SNamespaceNameKey: cmp.Or(getenv("POD_NAMESPACE"), namespace),
		semconv.K8SNodeNameKey:      getenv("NODE_NAME"),
	} {
		if value != "" {
			all = append(all, key.String(sanitizeUTF8(value)))
		}
	}
	return all
}
