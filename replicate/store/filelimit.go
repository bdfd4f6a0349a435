package store

// checkFileLimit checks whether there are files for another compaction.
func (s *Store) checkFileLimit() {
	if s.opt.Files == 0 || s.dir == nil || s.gate.enter() != nil {
		return
	}
	defer s.gate.leave()
	tables, crowded := s.badgerConfig().NearFileLimit(s.db)
	if s.nearFileLimit.Swap(crowded) == crowded {
		return
	}
	if crowded {
		s.log.Error("the database may soon need more files than the process may open: until it has fewer, changes are refused as if the disk were full; raise the limit (ulimit -n) and restart the sidecar",
			"tables", tables, "files", s.opt.Files)
	} else {
		s.log.Info("the database has few enough files again", "tables", tables, "files", s.opt.Files)
	}
}
