package daemon

import (
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// A thread's timer slack is how late its timers may fire, in nanoseconds. While a commit waits for the disk, Go's
// monitor thread sleeps for 20 µs at a time. More slack saves most of those wakeups.
const kernelTimerSlack, sidecarTimerSlack = 50_000, 500_000

// raiseTimerSlack raises the timer slack of every thread, unless the operator has set it. It has no effect in a build
// with cgo, where Go cannot run a system call on all threads.
func raiseTimerSlack() {
	if timerSlack() == kernelTimerSlack {
		_, _, _ = syscall.AllThreadsSyscall(syscall.SYS_PRCTL, unix.PR_SET_TIMERSLACK, sidecarTimerSlack, 0)
	}
}

// withKernelTimerSlack calls start such that a process that it starts does not inherit the raised timer slack.
func withKernelTimerSlack(start func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if timerSlack() == sidecarTimerSlack {
		_ = unix.Prctl(unix.PR_SET_TIMERSLACK, kernelTimerSlack, 0, 0, 0)
		defer func() { _ = unix.Prctl(unix.PR_SET_TIMERSLACK, sidecarTimerSlack, 0, 0, 0) }()
	}
	return start()
}

// timerSlack returns the calling thread's timer slack, or 0 if it cannot be read.
func timerSlack() int {
	slack, _ := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	return slack
}
