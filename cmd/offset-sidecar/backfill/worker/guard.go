package worker

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
)

// Kubernetes starts 'worker wait' only once it has seen the application running, and restarts the application without
// limit. So a pod stays pending forever if its application exits at once, or lacks its image or a Secret. No container
// can fail such a pod by exiting. But the kubelet evicts a pod whose emptyDir has outgrown its sizeLimit, which needs no
// permission, and which a Job counts as a failure.

// overflowBytes exceeds the sizeLimit that 'manifest' gives --evict-dir.
const overflowBytes = 2 << 20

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

	select {
	case <-ctx.Done():
		return nil
	case <-time.After(c.Duration("timeout")):
	}
	if _, err := os.Stat(filepath.Join(dir, startedFile)); err == nil {
		<-ctx.Done()
		return nil
	}

	// A file system may compress anything but random bytes.
	overflow := make([]byte, overflowBytes)
	_, _ = rand.Read(overflow) // never fails
	if err := os.WriteFile(filepath.Join(c.String("evict-dir"), "overflow"), overflow, 0o644); err != nil {
		return fmt.Errorf("--evict-dir: %w", err)
	}
	fmt.Fprintln(c.Stdout, "The application has not started in time. Waiting for Kubernetes to evict this pod.")

	<-ctx.Done()
	return exitError(part.Failuref(part.NotJoined, "the application did not start within %v, so the pod had itself "+
		"evicted. It may crash at once, or lack its image or a Secret: see its container in 'kubectl describe pod'. "+
		"If its image takes longer to pull, raise --join-timeout", c.Duration("timeout")))
}
