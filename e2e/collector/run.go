// Package collector builds an OpenTelemetry collector for tests, with only the OTLP receiver and one exporter.
package collector

import (
	"context"
	"os"

	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/exporter"
	"go.opentelemetry.io/collector/otelcol"
	"go.opentelemetry.io/collector/receiver"
	"go.opentelemetry.io/collector/receiver/otlpreceiver"
	"go.opentelemetry.io/collector/service/telemetry"
	"go.uber.org/zap"
)

// Run runs the collector's command line. scheme is the default scheme of the configuration provider.
func Run(scheme string, from confmap.ProviderFactory, to exporter.Factory) {
	command := otelcol.NewCommand(otelcol.CollectorSettings{
		BuildInfo: component.BuildInfo{Command: "otelcol", Version: "for tests"},
		Factories: func() (f otelcol.Factories, err error) {
			if f.Receivers, err = otelcol.MakeFactoryMap[receiver.Factory](otlpreceiver.NewFactory()); err != nil {
				return f, err
			}
			f.Exporters, err = otelcol.MakeFactoryMap(to)
			f.Telemetry = logs
			return f, err
		},
		ConfigProviderSettings: otelcol.ConfigProviderSettings{ResolverSettings: confmap.ResolverSettings{
			ProviderFactories: []confmap.ProviderFactory{from}, DefaultScheme: scheme,
		}},
	})
	if command.Execute() != nil { // Execute has printed the error
		os.Exit(1)
	}
}

// logs provides the collector's own logging, in the format of the public image. The default factory also exports
// traces and metrics, and takes longer to compile than everything else here.
var logs = telemetry.NewFactory(func() component.Config { return &struct{}{} },
	telemetry.WithCreateLogger(func(context.Context, telemetry.LoggerSettings, component.Config) (*zap.Logger, component.ShutdownFunc, error) {
		logger, err := zap.NewDevelopment()
		return logger, nil, err
	}))
