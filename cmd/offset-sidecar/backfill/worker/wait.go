package worker

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// reportInterval is how often 'worker wait' prints progress within a phase.
const reportInterval = 10 * time.Second

// waitForResult implements 'worker wait'.
func waitForResult(c *subcommand.Invocation) error {
	dir, err := stateDir(c)
	if err != nil {
		return err
	}
	ctx, stop := c.Interruptible()
	defer stop()
	if err := os.WriteFile(filepath.Join(dir, startedFile), nil, 0o644); err != nil {
		return exit.UsageError(fmt.Errorf("--state-dir: %w", err))
	}

	var reported Status
	began := time.Now()
	for {
		status, err := ReadStatus(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("--state-dir: %w", err)
		}
		if status.Phase != reported.Phase || status.Written.Sub(reported.Written) >= reportInterval {
			printStatus(c.Stdout, status, reported)
			reported = status
		}

		if status.Phase.IsFinal() {
			return exitError(status.Failure)
		}
		if min(time.Since(began), time.Since(status.Written)) > MaxSilence {
			return fmt.Errorf("'worker run' has not written to --state-dir %s for %v; see its log", dir, MaxSilence)
		}

		select {
		case <-ctx.Done():
			return stopped
		case <-time.After(observeInterval):
		}
	}
}

func printStatus(w io.Writer, status, previous Status) {
	for _, warning := range status.Warnings {
		if !slices.Contains(previous.Warnings, warning) {
			fmt.Fprintf(w, "Warning: %s.\n", warning)
		}
	}
	fmt.Fprintf(w, "%s: %d of %d offsets committed, %d delivered\n",
		status.Phase, status.Committed, status.Total, status.Delivered)
	if status.Phase == part.Done {
		fmt.Fprintln(w, "Not checked: how the application ends, and work that it still holds after --final-wait.")
	}
}
