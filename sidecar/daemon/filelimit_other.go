//go:build !linux

package daemon

// openFileLimit assumes that there is no limit on this platform.
func openFileLimit() int { return 1 << 30 }
