package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
)

// askTimeout limits AskAboutReleased, for which a client waits.
const askTimeout = 3 * time.Second

const mayRunUpstream = "consumers may have joined the group directly"

// ErrNoResponse is in an error of AskAboutReleased that is worth a retry.
var ErrNoResponse = errors.New("the upstream cluster has not described it")

// AskAboutReleased asks Kafka about groups for which [ownership.Machine.MayRunUpstream] is true, and passes the responses
// to the Machine of the given term. It reports whether that has changed any group, even after an error.
func (m *Mirror) AskAboutReleased(ctx context.Context, term uint64, ids []string) (hasChanged bool, err error) {
	if len(ids) == 0 {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()

	hasMembers, err := lookup.HaveMembers(ctx, m.upstream, ids)
	described := map[string]ownership.UpstreamGroup{}
	for id, isInUse := range hasMembers {
		if !isInUse {
			described[id] = ownership.UpstreamGroup{}
		} else if g, describeErr := m.Describe(ctx, id); describeErr == nil {
			described[id] = g
		} else {
			err = cmp.Or(err, describeErr)
		}
	}

	m.loop.Call(term, func(now time.Time, machine *ownership.Machine) {
		for id, g := range described {
			if machine.NoteUpstreamGroup(now, id, &g) {
				hasChanged = true
			}
		}
	})
	switch {
	case api.IsDenied(err):
		err = fmt.Errorf("%s (%w); %s", mayRunUpstream, err, ownership.HintFor(err))
	case err != nil:
		err = fmt.Errorf("%s, and %w: %w", mayRunUpstream, ErrNoResponse, err)
	}
	return hasChanged, err
}
