package store

import "testing"

// Badger loses data if a compaction cannot create its files, so the store must stop accepting writes before that.
func TestStoreIsFullNearOpenFileLimit(t *testing.T) {
	opt := Options{Dir: t.TempDir()}
	for range 2 { // Close writes a table
		s, err := Open(opt)
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	// 19 files leave one for tables, after the 18 that badgerdb reserves.
	for files, full := range map[int]bool{0: false, 19: true, 2048: false} {
		opt.Files = files
		s, err := Open(opt)
		if err != nil {
			t.Fatal(err)
		}
		if s.checkFileLimit(); s.Full() != full || s.HasHeadroom() == full {
			t.Errorf("with %d files: Full() = %v, HasHeadroom() = %v", files, s.Full(), s.HasHeadroom())
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
