package store

// checkFileLimit updates nearFileLimit, which makes Full report true, and logs each change.
func (s *Store) checkFileLimit() {
	if s.opt.Files == 0 || s.dir == nil || s.gate.enter() != nil {
		return
	}
	defer s.gate.leave()
	tables, near := s.badgerConfig().NearFileLimit(s.db)
	if s.nearFileLimit.Swap(near) == near {
		return
	}
	if near {
		s.log.Error("database is near the open-file limit; rejecting writes", "tables", tables, "files", s.opt.Files,
			"hint", "raise the limit (ulimit -n) and restart the sidecar")
	} else {
		s.log.Info("database is no longer near the open-file limit", "tables", tables, "files", s.opt.Files)
	}
}
