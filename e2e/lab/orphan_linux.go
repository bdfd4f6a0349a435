package lab

import "syscall"

// dieWithParent makes the kernel kill the child when this process exits, for whatever reason.
func dieWithParent(child *syscall.SysProcAttr) { child.Pdeathsig = syscall.SIGKILL }
