package main

import (
	"io"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/worker"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// openWorkerSidecar implements [worker.Opener].
func (l *launcher) openWorkerSidecar(config *settings.Config, log io.Writer) (worker.Sidecar, error) {
	logger := newLogger(log, config)
	tracing.LogTo(logger)
	config.Memory = l.process.MemoryLimit
	return daemon.Open(config, logger)
}
