package worker

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// bindToWorker makes the kernel kill a child if this process dies. It also makes this process inherit the child's
// orphans, because the first process of a container may never reap them.
func bindToWorker(child *syscall.SysProcAttr) {
	child.Pdeathsig = syscall.SIGKILL
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
}
