package tracing

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/resource"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
)

// newResource returns the OpenTelemetry resource that identifies this sidecar. The OTEL_ variables override its
// attributes, except for those of the service if an application shares these variables.
func newResource(version, node string, sharesEnvironment bool) (*resource.Resource, error) {
	service := resource.WithAttributes(
		semconv.ServiceName("offset-sidecar"), semconv.ServiceVersion(version), semconv.ServiceInstanceID(node))

	// Of two options, the later one wins.
	options := []resource.Option{
		resource.WithTelemetrySDK(), resource.WithHost(), resource.WithAttributes(podAttributes()...),
		service, resource.WithFromEnv(),
	}
	if sharesEnvironment {
		options = append(options, service)
	}
	return resource.New(context.Background(), options...)
}

// podAttributes returns what the variables of the Kubernetes manifests say about this pod.
func podAttributes() (all []attribute.KeyValue) {
	for variable, key := range map[string]attribute.Key{
		"POD_NAME": semconv.K8SPodNameKey, "POD_NAMESPACE": semconv.K8SNamespaceNameKey, "NODE_NAME": semconv.K8SNodeNameKey,
	} {
		if value := getenv(variable); value != "" {
			all = append(all, key.String(sanitizeUTF8(value)))
		}
	}
	return all
}
