package worker

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
)

// Kubernetes restarts the application without limit, and neither starts 'worker wait' nor ends the pod after it until it
// has seen the application running. So a pod stays forever if its application exits at once, or lacks its image or a
// Secret. No container can fail such a pod by exiting. But the kubelet evicts a pod whose emptyDir has outgrown its
// sizeLimit, which needs no permission, and which a Job counts as a failure.

const (
	// overflowBytes exceeds the sizeLimit that 'manifest' gives --evict-dir.
	overflowBytes = 2 << 20
	// endTimeout is how long a failed pod may take to stop without an eviction, which removes its logs.
	endTimeout    = 2 * time.Minute
	guardInterval = time.Second
)

var overdue = part.Failuref(part.NotJoined, "the application did not start in time, so Kubernetes evicts the pod. The "+
	"application may crash at once, or lack its image or a Secret: see its container in 'kubectl describe pod'. If the "+
	"eviction has removed its output, create the Job again, and read the log at once. If its image takes over 5 minutes "+
	"to pull, raise --join-timeout")

// guard implements 'worker guard'.
func guard(c *subcommand.Invocation) error {
	dir, err := stateDir(c)
	if err != nil {
		return err
	}
	if c.String("evict-dir") == "" {
		return c.UsageError("--evict-dir is missing")
	}
	ctx, stop := c.Interruptible()
	defer stop()

	began := time.Now()
	for !exists(dir, failedFile) {
		if !exists(dir, startedFile) && time.Since(began) >= c.Duration("timeout") {
			// The kubelet may still start 'worker wait', whose exit code then decides. The eviction matters more than that.
			_ = os.WriteFile(filepath.Join(dir, overdueFile), nil, 0o644)
			return evict(ctx, c, overdue)
		}
		if !sleep.For(ctx, guardInterval) {
			return nil
		}
	}

	if !sleep.For(ctx, endTimeout) {
		return nil
	}
	return evict(ctx, c, nil) // 'worker wait' has reported the reason
}

// evict makes the kubelet evict the pod. Once that has begun, it returns the error for a failure, which may be nil.
func evict(ctx context.Context, c *subcommand.Invocation, failure *part.Failure) error {
	// A file system may compress anything but random bytes.
	overflow := make([]byte, overflowBytes)
	_, _ = rand.Read(overflow) // never fails
	if err := os.WriteFile(filepath.Join(c.String("evict-dir"), "overflow"), overflow, 0o644); err != nil {
		return fmt.Errorf("--evict-dir: %w", err)
	}
	fmt.Fprintln(c.Stdout, "The application is not running, so this pod cannot end. Waiting for Kubernetes to evict it.")

	<-ctx.Done()
	return exitError(failure)
}

func exists(dir, name string) bool {
	_, err := os.Stat(filepath.Join(dir, name))
	return err == nil
}
