package store

// Space returns the free and total bytes of the filesystem that contains dir.
func Space(dir string) (free, total int64, err error) { return diskSpace(dir) }

// Floor returns the number of bytes that must stay free on a filesystem of size total. It is minFree, capped at a
// quarter of the filesystem or 24 MiB, whichever is larger.
func Floor(minFree, total int64) int64 { return min(minFree, max(total/4, openBytes)) }
