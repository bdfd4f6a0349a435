package daemon

import (
	"runtime"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// A thread's timer slack is how late its timers may fire, in nanoseconds. While a commit waits for the disk, Go's
// monitor thread sleeps for 20 µs at a time. More slack saves most of those wakeups.
const kernelTimerSlack, sidecarTimerSlack = 50_000, 500_000

// slackRaised is set once raiseTimerSlack has succeeded.
var slackRaised atomic.Bool

// raiseTimerSlack raises the timer slack of all current and future threads, unless the operator has changed it. It has
// no effect in a build with cgo, where Go cannot run a system call on all threads.
//
// Call it before opening the store: it pauses the process until every thread is free, and fdatasync can take long.
func raiseTimerSlack() {
	if slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0); err != nil || slack != kernelTimerSlack {
		return
	}
	_, _, errno := syscall.AllThreadsSyscall(syscall.SYS_PRCTL, unix.PR_SET_TIMERSLACK, sidecarTimerSlack, 0)
	slackRaised.Store(errno == 0)
}

// withKernelTimerSlack calls start with the original timer slack, so that a child process does not inherit ours.
func withKernelTimerSlack(start func() error) error {
	if !slackRaised.Load() {
		return start()
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, kernelTimerSlack, 0, 0, 0)
	defer func() { _ = unix.Prctl(unix.PR_SET_TIMERSLACK, sidecarTimerSlack, 0, 0, 0) }()
	return start()
}
