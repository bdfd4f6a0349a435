package coordinator

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/router"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// standings is the mirror for reports and other texts, which only read.
type standings interface {
	Mode(id string) mirror.Mode
	Home(s *group.State, id string) group.Home
	Moves(s *group.State) bool
	Standing(id string) mirror.Standing
	Awaited(id string) string
	IsUnprotected(id string) bool
	PendingIn(now time.Time, id string) map[string][]int32
	Summary() string
}

// mirrorsLoop is the loop for the mirror, which knows no more of the coordinator.
type mirrorsLoop struct {
	*Coordinator
	router *router.Router
}

func (c *mirrorsLoop) Activation() (term uint64, changed <-chan struct{}) {
	status := c.Status()
	if !status.Active {
		return 0, status.Changed
	}
	return status.Term, status.Changed
}

func (c *mirrorsLoop) Look(f func(*group.State)) bool { return c.look(f) }

func (c *mirrorsLoop) LookAtEach(ctx context.Context, look func(s *group.State, id string), rest func()) bool {
	return c.eachGroup(ctx, look, rest)
}

func (c *mirrorsLoop) Change(term uint64, f func(now time.Time, s *group.State) group.Effects) error {
	return c.change(term, f)
}

func (c *mirrorsLoop) Ask(ctx context.Context, term uint64, clientID string, req kmsg.Request) (kmsg.Response, error) {
	type result struct {
		response kmsg.Response
		err      error
	}
	done := make(chan result, 1)
	c.Submit(&Request{
		Body: req, Own: true, Term: term, Client: group.Client{ID: clientID, Session: group.Session(uuid.New())},
		Done: func(response kmsg.Response, err error) { done <- result{response, err} },
	})
	select {
	case r := <-done:
		return r.response, r.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (c *mirrorsLoop) Commits(id string) ([]group.Commit, error) {
	past, err := c.commitsOf(id)
	return past.Commits, err
}

func (c *mirrorsLoop) Topics() group.Topics { return c.topics }

func (c *mirrorsLoop) Refresh(ctx context.Context, names []string, ids [][16]byte) error {
	return refresh(ctx, c.topics, names, ids)
}

func (c *mirrorsLoop) IsReplicated(then time.Time) bool {
	a := c.activation // an entry that has not been offered yet may have waited for long
	return a != nil && (len(a.flight) == 0 || !a.flight[0].offered.Before(then))
}

func (c *mirrorsLoop) IsAwaited(id string) bool { return c.router.IsAwaited(id) }

// NewMirror connects a coordinator with the upstream's, before it runs.
func NewMirror(c *Coordinator, config mirror.Config, upstream Upstream) *mirror.Mirror {
	config.OwnTopic = c.config.Group.OwnTopic
	loop := &mirrorsLoop{Coordinator: c}
	m := mirror.New(loop, config, upstream, c.logger, c.metrics)
	loop.router = c.connect(m, upstream)
	return m
}

// homeOf says where a group is coordinated.
func (c *Coordinator) homeOf(id string) group.Home { return c.there.Home(c.state, id) }

// moves says whether any group may be at home at the upstream.
func (c *Coordinator) moves() bool { return c.there.Moves(c.state) }
