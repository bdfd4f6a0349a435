// Command debug prints the traces that it receives. It stands in for the public collector image in e2e/compose.
package main

import (
	"github.com/offset-sidecar/offset-sidecar/e2e/collector"
	"go.opentelemetry.io/collector/confmap/provider/fileprovider"
	"go.opentelemetry.io/collector/exporter/debugexporter"
)

func main() { collector.Run("file", fileprovider.NewFactory(), debugexporter.NewFactory()) }
