//go:build !linux

package badgerdb

// SyncWALs does nothing: only Linux is known to flush writes to a mapping when its file is synced.
func SyncWALs(string) error { return nil }
