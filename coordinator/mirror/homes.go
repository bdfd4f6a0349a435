package mirror

import (
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// Where a group is at home, and where it may go. The loop asks, as do others in Look and Change.

// Home says where a group is coordinated: by its record, or else by the configuration.
func (m *Mirror) Home(s *group.State, id string) group.Home {
	home := s.Home(id)
	if m.none { // only share and streams groups stay there, and no move continues
		if home < group.Vacating || !s.Reason(id).OnlyThere() {
			return group.Here
		}
		return group.Upstream
	}
	if home == group.Here && id != "" && m.Config.Modes.Of(id) == Passthrough && !s.Used(id) {
		return group.Upstream
	}
	return home
}

// Moves says whether any group may be at home at the upstream.
func (m *Mirror) Moves(s *group.State) bool { return m.passes || s.Moved() }

// Private gives the reason if the configuration keeps a group's offsets from the upstream.
func (m *Mirror) Private(id string) error {
	mode := m.Mode(id)
	if mode >= MirrorOffsets || m.Config.Transactions {
		return nil
	}
	return &group.Problem{
		Cause: fmt.Sprintf("mirroring is disabled for the group (--upstream-offsets %s)", mode),
		Hint:  fmt.Sprintf("add %s=passthrough to --upstream-offsets", group.Sanitize(id)),
	}
}

// Immovable gives the reason why a group that is at home here cannot be handed over automatically; nil if it can.
func (m *Mirror) Immovable(id string) error {
	if private := m.Private(id); private != nil {
		return private
	}
	switch {
	case id == m.OwnGroup():
		return errOwnGroup
	case m.isDenied(id):
		return fmt.Errorf("the sidecars cannot read the group in the upstream cluster (%w)", m.denial(id))
	}
	return m.cannotLeave(id)
}

// Destination is a group's next home when somebody wants it here, or else at the upstream. A mere question gets the reason why the
// last attempt has ended.
func (m *Mirror) Destination(s *group.State, id string, here, only bool) (group.Home, error) {
	if m.Mode(id) == Off {
		return 0, errors.New("mirroring is disabled for the group (--upstream-offsets off)")
	}
	if id == m.OwnGroup() {
		return 0, errOwnGroup
	}
	home := m.Home(s, id)
	if home == group.Here && m.isDenied(id) {
		return 0, m.Immovable(id)
	}
	if home == group.Here && m.takeovers.isPrivate(time.Now(), id) {
		return 0, errors.New("the group's offsets could not be read from the upstream cluster; the log has the cause")
	}
	if only && (here && home == group.Upstream || !here && home == group.Here) {
		if why := m.stays(id); why != nil {
			return 0, why
		}
	}
	switch {
	case !here && home == group.Here && s.Used(id):
		return group.Returning, nil
	case !here && (home == group.Here || home == group.Adopting):
		return group.Upstream, nil
	case !here && home == group.Claiming:
		return group.Vacating, nil
	case here && home == group.Upstream:
		return group.Adopting, nil
	case here && (home == group.Returning || home == group.Writing):
		return group.Here, nil // all offsets committed here are here; the upstream is asked for the rest
	case here && home == group.Vacating:
		return 0, errors.New("the group is migrating to the upstream cluster; adopt it once that has finished")
	}
	return home, nil
}
