package store

import (
	"errors"
	"runtime"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// withoutSharedMmap calls f on a thread of its own, for which shared mappings fail as on a file system without them.
func withoutSharedMmap(t *testing.T, f func()) {
	const (
		load    = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		ifEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		ifSet   = unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K
		result  = unix.BPF_RET | unix.BPF_K

		numberOffset, flagsOffset = 0, 40 // in struct seccomp_data
	)
	filter := []unix.SockFilter{
		{Code: load, K: numberOffset},
		{Code: ifEqual, K: unix.SYS_MMAP, Jf: 3},
		{Code: load, K: flagsOffset},
		{Code: ifSet, K: unix.MAP_SHARED, Jf: 1},
		{Code: result, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENODEV)},
		{Code: result, K: unix.SECCOMP_RET_ALLOW},
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}

	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
		if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
			done <- err
			return
		}
		_, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER,
			uintptr(unsafe.Pointer(program)))
		if errno != 0 {
			done <- errno
			return
		}
		f()
		done <- nil
	}()
	if err := <-done; err != nil {
		t.Skipf("no seccomp: %v", err)
	}
}

func TestFileSystemWithoutMmapIsNotDamage(t *testing.T) {
	r := openTest(t, t.TempDir())
	r.mustStore(entries(1, 1, 3, 10))
	r.close()

	var openErr, checkErr error
	withoutSharedMmap(t, func() {
		_, openErr = Open(Options{Dir: r.opt.Dir, Quarantine: true})
		checkErr = CheckUsable(r.opt.Dir)
	})
	for _, err := range []error{openErr, checkErr} {
		if err == nil || errors.As(err, new(*DamagedError)) || !strings.Contains(err.Error(), "on which mmap fails") {
			t.Errorf("got %v, want an error about the file system", err)
		}
	}

	r.open()
	r.wantEnds(1, 3)
}
