package main

import (
	"io"
	"os"
	"runtime/debug"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/worker"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// workerMemoryLimit is a worker's soft limit, unless it has a lower one. Many workers share a machine, and each large batch
// that they decompress would otherwise leave as much garbage again.
const workerMemoryLimit = 72 << 20

// openWorkerSidecar implements [worker.Opener].
func (l *launcher) openWorkerSidecar(config *settings.Config, log io.Writer) (worker.Sidecar, error) {
	logger := newLogger(log, config)
	tracing.LogTo(logger)
	config.Memory = l.process.MemoryLimit
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(min(workerMemoryLimit, debug.SetMemoryLimit(-1)))
	}
	return daemon.Open(config, logger)
}
