package worker

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// The content of a state directory.
const (
	statusFile  = "status.json"
	startedFile = "started" // 'worker wait' creates it; a pod starts that command after the application
	failedFile  = "failed"  // 'worker wait' creates it when it exits with an error
	overdueFile = "overdue" // 'worker guard' creates it when it gives up on the application's start
	dataDir     = "worker-data"
)

const (
	// statusInterval is how often a worker rewrites its status, even without a change.
	statusInterval = 500 * time.Millisecond
	// MaxSilence is how long a status may stay the same before its worker counts as dead.
	MaxSilence = 2 * time.Minute
)

// Status is what a worker reports.
type Status struct {
	part.Progress
	Written time.Time `json:"written"`
	HTTP    string    `json:"http,omitempty"` // the address of its metrics
	// ProcessGroup is that of the application while it runs as the worker's child, and otherwise 0.
	ProcessGroup int `json:"process_group,omitempty"`
}

// ReadStatus returns the status in a state directory. Before the first one, the error matches fs.ErrNotExist.
func ReadStatus(dir string) (status Status, err error) {
	content, err := os.ReadFile(filepath.Join(dir, statusFile))
	if err == nil {
		err = json.Unmarshal(content, &status)
	}
	return status, err
}

func writeStatus(dir string, status Status) error {
	content, err := json.Marshal(status)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, statusFile)
	if err := os.WriteFile(path+".new", content, 0o644); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// stateDir creates --state-dir if necessary, and returns it.
func stateDir(c *subcommand.Invocation) (string, error) {
	dir := c.String("state-dir")
	if dir == "" {
		return "", c.UsageError("--state-dir is missing")
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", exit.UsageError(fmt.Errorf("--state-dir: %w", err))
	}
	return dir, nil
}
