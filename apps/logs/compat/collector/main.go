// An OpenTelemetry Collector with only the components that ship log files to Loki.
package main

import (
	"log"

	"github.com/open-telemetry/opentelemetry-collector-contrib/exporter/lokiexporter"
	"github.com/open-telemetry/opentelemetry-collector-contrib/extension/storage/filestorage"
	"github.com/open-telemetry/opentelemetry-collector-contrib/receiver/filelogreceiver"
	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/confmap/provider/envprovider"
	"go.opentelemetry.io/collector/confmap/provider/fileprovider"
	"go.opentelemetry.io/collector/otelcol"
	"go.opentelemetry.io/collector/processor/batchprocessor"
)

func one[T component.Factory](factory T) map[component.Type]T {
	return map[component.Type]T{factory.Type(): factory}
}

func main() {
	parts := otelcol.Factories{
		Extensions: one(filestorage.NewFactory()),
		Receivers:  one(filelogreceiver.NewFactory()),
		Processors: one(batchprocessor.NewFactory()),
		Exporters:  one(lokiexporter.NewFactory()),
	}
	providers := []confmap.ProviderFactory{envprovider.NewFactory(), fileprovider.NewFactory()}
	settings := otelcol.CollectorSettings{
		BuildInfo: component.BuildInfo{Command: "collector", Version: "0.129.0"},
		Factories: func() (otelcol.Factories, error) { return parts, nil },
		ConfigProviderSettings: otelcol.ConfigProviderSettings{
			ResolverSettings: confmap.ResolverSettings{ProviderFactories: providers},
		},
	}
	if err := otelcol.NewCommand(settings).Execute(); err != nil {
		log.Fatal(err)
	}
}
