// Command lines is the collector for the end-to-end tests. It writes each message to stdout as one line of OTLP JSON.
package main

import (
	"context"
	"os"
	"sync"

	"github.com/offset-sidecar/offset-sidecar/e2e/collector"
	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/confmap/provider/yamlprovider"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/exporter"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/pdata/ptrace"
)

func main() {
	collector.Run("yaml", yamlprovider.NewFactory(), exporter.NewFactory(component.MustNewType("lines"), func() component.Config {
		return &struct{}{}
	},
		exporter.WithTraces(createTraces, component.StabilityLevelStable),
		exporter.WithMetrics(createMetrics, component.StabilityLevelStable)))
}

// lines is the exporter for one type of signal.
type lines struct {
	component.StartFunc
	component.ShutdownFunc
	consumer.Traces
	consumer.Metrics
}

func (lines) Capabilities() consumer.Capabilities { return consumer.Capabilities{} }

var writing sync.Mutex

func write(line []byte, err error) error {
	if err != nil {
		return err
	}
	writing.Lock()
	defer writing.Unlock()
	_, err = os.Stdout.Write(append(line, '\n'))
	return err
}

func createTraces(context.Context, exporter.Settings, component.Config) (exporter.Traces, error) {
	traces, err := consumer.NewTraces(func(_ context.Context, t ptrace.Traces) error {
		return write(new(ptrace.JSONMarshaler).MarshalTraces(t))
	})
	return lines{Traces: traces}, err
}

func createMetrics(context.Context, exporter.Settings, component.Config) (exporter.Metrics, error) {
	metrics, err := consumer.NewMetrics(func(_ context.Context, m pmetric.Metrics) error {
		return write(new(pmetric.JSONMarshaler).MarshalMetrics(m))
	})
	return lines{Metrics: metrics}, err
}
