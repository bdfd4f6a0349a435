package worker

import (
	"context"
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
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

const (
	// reportInterval is how often 'worker wait' prints progress within a phase.
	reportInterval = 10 * time.Second
	// joinWarning is how long an application may take to join before 'worker wait' warns.
	joinWarning = 15 * time.Second
)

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

	err = awaitResult(ctx, c, dir)
	if err != nil {
		// Only 'worker guard' reads this, and the result matters more than an error here.
		_ = os.WriteFile(filepath.Join(dir, failedFile), nil, 0o644)
	}
	return err
}

// awaitResult prints a part's progress until it has a result, which it returns.
func awaitResult(ctx context.Context, c *subcommand.Invocation, dir string) error {
	var reported Status
	hasWarned := false
	began := time.Now()
	for {
		if exists(dir, overdueFile) {
			return exitError(overdue)
		}
		status, err := ReadStatus(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("--state-dir: %w", err)
		}
		if status.Phase != reported.Phase || status.Written.Sub(reported.Written) >= reportInterval {
			printStatus(c.Stdout, status, reported)
			reported = status
		}

		if status.Phase == part.Joining && time.Since(began) >= joinWarning && !hasWarned {
			hasWarned = true
			fmt.Fprintf(c.Stdout, "Warning: after %v, the application has not connected to its worker as a consumer of "+
				"the part. Unless it is still starting, it may be in production's group: check that, and delete the Job.\n",
				joinWarning)
		}

		if status.Phase.IsFinal() {
			return reportResult(c, status)
		}
		if min(time.Since(began), time.Since(status.Written)) > MaxSilence {
			return fmt.Errorf("'worker run' has not written to --state-dir %s for %v; see its log", dir, MaxSilence)
		}

		if !sleep.For(ctx, observeInterval) {
			return stopped
		}
	}
}

// reportResult returns a part's result. A failure says where a crash would show.
func reportResult(c *subcommand.Invocation, status Status) error {
	failure := status.Failure
	if failure == nil {
		return nil
	}

	hasLostConsumer := failure.Cause == part.Interrupted && failure.Position != ""
	if hasLostConsumer || failure.Cause == part.NotJoined {
		failure.Message += ". If 'kubectl describe pod' shows restarts, the application may have crashed. Its log then has " +
			"only the last run; for the crash, see 'kubectl logs --previous " + c.String("logs") + "'"
	}
	return exitError(failure)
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
		fmt.Fprintln(w, "Kubernetes now stops the application. Only 'wait-job' checks how that ends.")
	}
}
