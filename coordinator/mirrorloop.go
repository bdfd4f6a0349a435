package coordinator

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/router"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// mirrorStatus is the read-only view of the mirror that reports use.
type mirrorStatus interface {
	Mode(id string) mirror.Mode
	Home(s *group.State, id string) group.Home
	Moves(s *group.State) bool
	Standing(id string) mirror.Standing
	Awaited(id string) string
	IsUnprotected(id string) bool
	PendingIn(now time.Time, id string) map[string][]int32
	Summary() string
}

// mirrorLoop adapts the Coordinator to the interface that package mirror needs.
type mirrorLoop struct {
	*Coordinator
	router *router.Router
}

func (c *mirrorLoop) Activation() (term uint64, changed <-chan struct{}) {
	status := c.Status()
	if !status.Active {
		return 0, status.Changed
	}
	return status.Term, status.Changed
}

func (c *mirrorLoop) Look(f func(*group.State)) bool { return c.readState(f) }

func (c *mirrorLoop) LookAtEach(ctx context.Context, visit func(s *group.State, id string), afterTurn func()) bool {
	return c.eachGroup(ctx, visit, afterTurn)
}

func (c *mirrorLoop) Change(term uint64, f func(now time.Time, s *group.State) group.Effects) error {
	return c.changeState(term, f)
}

func (c *mirrorLoop) Ask(ctx context.Context, term uint64, clientID string, req kmsg.Request) (kmsg.Response, error) {
	type result struct {
		response kmsg.Response
		err      error
	}
	done := make(chan result, 1)
	c.Submit(&Request{
		Body: req, Internal: true, Term: term, Client: group.Client{ID: clientID, Session: group.Session(uuid.New())},
		Done: func(response kmsg.Response, err error) { done <- result{response, err} },
	})
	select {
	case r := <-done:
		return r.response, r.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (c *mirrorLoop) Commits(id string) ([]group.Commit, error) {
	history, err := lag.ReadCommitHistory(c.log, id)
	return history.Commits, err
}

func (c *mirrorLoop) Topics() group.Topics { return c.topics }

func (c *mirrorLoop) Refresh(ctx context.Context, names []string, ids [][16]byte) error {
	return refreshTopics(ctx, c.topics, names, ids)
}

func (c *mirrorLoop) IsReplicated(then time.Time) bool {
	a := c.activation // an entry that has not been offered yet may have waited for long
	return a != nil && (len(a.inflight) == 0 || !a.inflight[0].takenAt.Before(then))
}

func (c *mirrorLoop) IsAwaited(id string) bool { return c.router.IsAwaited(id) }

// NewMirror creates the mirror and connects it to c. It must be called before Run.
func NewMirror(c *Coordinator, config mirror.Config, upstream Upstream) *mirror.Mirror {
	config.OwnTopic = c.config.Group.LocalOffsetsTopic
	loop := &mirrorLoop{Coordinator: c}
	m := mirror.New(loop, config, upstream, c.logger, c.metrics)
	loop.router = c.connectRouter(m, upstream)
	return m
}

// groupOwner returns the owner of a group.
func (c *Coordinator) groupOwner(id string) group.Home { return c.mirrorView.Home(c.state, id) }

// mayHaveUpstreamGroups reports whether any group may be owned by the upstream cluster.
func (c *Coordinator) mayHaveUpstreamGroups() bool { return c.mirrorView.Moves(c.state) }
