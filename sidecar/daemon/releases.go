package daemon

import "github.com/offset-sidecar/offset-sidecar/sidecar/settings"

// revisionOf implements group.Config.Revision.
func (s *Sidecar) revisionOf(via string) (revision string, isKnown bool) {
	if via == "" {
		return s.config.Peers.Revision, true
	}
	return s.node().RevisionOf(via)
}

// undoFlags returns the flags with which a local 'groups undo' reaches this sidecar.
func undoFlags(listen, admin string) []string {
	listen, admin = dialAddr(listen), dialAddr(admin)
	if listen == settings.DefaultOf("listen") && admin == settings.DefaultOf("admin") {
		return nil
	}
	return []string{"--bootstrap", listen, "--admin", admin}
}
