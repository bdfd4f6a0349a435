//go:build !linux

package worker

import "syscall"

// bindToWorker does nothing on this system, where only the launcher cleans up after a worker that was killed.
func bindToWorker(*syscall.SysProcAttr) {}
