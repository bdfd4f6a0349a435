package mirror

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// ReadState runs f on the event loop, for the tests in package mirror_test.
func (m *Mirror) ReadState(f func(*group.State)) { m.loop.Look(f) }
