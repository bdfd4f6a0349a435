package store

import "testing"

// Badger loses data if it cannot open the files for a compaction, so nothing is accepted before it comes to that.
func TestStoreIsFullNearOpenFileLimit(t *testing.T) {
	opt := Options{Dir: t.TempDir()}
	for range 2 { // what it holds becomes a table when it closes
		s, err := Open(opt)
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	for files, full := range map[int]bool{0: false, 19: true, 2048: false} {
		opt.Files = files
		s, err := Open(opt)
		if err != nil {
			t.Fatal(err)
		}
		if s.checkFileLimit(); s.Full() != full || s.Roomy() == full {
			t.Errorf("with %d files: full is %v, and roomy %v", files, s.Full(), s.Roomy())
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
