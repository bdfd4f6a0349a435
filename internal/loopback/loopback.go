// Package loopback gives tests addresses that other tests cannot take.
//
// A listener on 127.0.0.1:0 is fine while it stays open. Once it is closed, the kernel may give its port to a test in
// another process. A test that reopens a port, or expects it to refuse connections, must get it from this package.
package loopback

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"time"
)

// Private returns an address with port 0 on a random one of 16 million loopback hosts, so no other test is likely
// to be given the same address. Systems other than Linux have only 127.0.0.1.
func Private() string {
	if runtime.GOOS != "linux" {
		return "127.0.0.1:0"
	}
	return fmt.Sprintf("127.%d.%d.%d:0", 1+rand.IntN(254), rand.IntN(256), 1+rand.IntN(254))
}

// Reserve reserves n consecutive free ports on 127.0.0.1 and returns the first. They are below the kernel's
// ephemeral range, so no outgoing connection or listener on port 0 can take them.
//
// The caller may not listen at once or all the time, so each port is reserved for five minutes, across processes, by
// the modification time of a file in a directory for this user.
func Reserve(n int) (int, error) {
	const first, last, keep = 21900, 32000, 5 * time.Minute
	reservations := filepath.Join(os.TempDir(), fmt.Sprint("offset-sidecar-ports-", os.Getuid()))
	if err := os.MkdirAll(reservations, 0o700); err != nil {
		return 0, err
	}
	lock, err := os.Open(reservations)
	if err != nil {
		return 0, err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return 0, err
	}

	file := func(port int) string { return filepath.Join(reservations, strconv.Itoa(port)) }
	for range 1000 {
		base := first + rand.IntN(last-first-n)
		taken := false
		for p := base; p < base+n; p++ {
			info, err := os.Stat(file(p))
			if err == nil && time.Since(info.ModTime()) < keep {
				taken = true
			}
		}
		if taken || !portsFree(base, n) {
			continue
		}

		for p := base; p < base+n; p++ {
			if err := os.WriteFile(file(p), []byte{'\n'}, 0o600); err != nil { // write a byte to update the mtime
				return 0, err
			}
		}
		return base, nil
	}
	return 0, fmt.Errorf("no %d free ports between %d and %d", n, first, last)
}

func portsFree(base, n int) bool {
	// A child that is forked during a probe would keep the listener open until its exec. Elsewhere, net.Listen takes
	// this lock itself, and taking it twice could deadlock.
	if runtime.GOOS == "linux" {
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	for p := base; p < base+n; p++ {
		for _, host := range []string{"127.0.0.1", "[::1]"} {
			l, err := net.Listen("tcp", fmt.Sprintf("%s:%d", host, p))
			if errors.Is(err, syscall.EADDRINUSE) {
				return false
			}
			if err == nil {
				_ = l.Close()
			}
		}
	}
	return true
}
