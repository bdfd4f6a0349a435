package sidecars

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// AnyGroup stands for the group in a request that concerns no particular one.
const AnyGroup = api.CommandClientID

// NoViewError means that the server does not serve a view, at least to this login.
type NoViewError struct{ error }

// AdminView fetches a view from --admin, without a Kafka connection.
func AdminView(c *subcommand.Invocation, view api.View, id string) (remote.Response, error) {
	return remote.Get(c, adminRoute(view, id))
}

// AdminViewAt is [AdminView] with the value of --admin.
func AdminViewAt(from hostnet.Host, addr string, view api.View, id string) (remote.Response, error) {
	return remote.GetAt(from, addr, adminRoute(view, id))
}

// AdminHistory is [Client.History] without a Kafka connection.
func AdminHistory(c *subcommand.Invocation, id string) (*lag.CommitHistory, error) {
	return decode[lag.CommitHistory](AdminView(c, api.HistoryView, id))
}

func adminRoute(view api.View, id string) string {
	query := "/?format=json&group=" + url.QueryEscape(id)
	return map[api.View]string{
		api.ListView:    "/groups?format=json",
		api.GroupView:   "/groups" + query,
		api.HistoryView: "/history" + query,
	}[view]
}

// View fetches a view as the sidecars have encoded it, so that its JSON can be printed whole. The error may be a
// [NoViewError] or a [remote.NoGroupError].
func (c *Client) View(ctx context.Context, view api.View, id string) (remote.Response, error) {
	server, err := c.Identify(ctx, id)
	if err != nil {
		return remote.Response{}, err
	}
	if server.Kind == SidecarOnOldKafka && !c.usesAdmin {
		if err := c.findAdmin(ctx, id); err != nil {
			return remote.Response{}, NoViewError{err}
		}
	}

	switch {
	case c.usesAdmin:
		return AdminViewAt(c.Kafka.Net, c.Kafka.AdminAddr, view, id)
	case server.Kind == Broker:
		return remote.Response{}, NoViewError{c.NeedsSidecarError("this report")}
	}
	return c.viewOnClientPort(ctx, view, id)
}

func (c *Client) viewOnClientPort(ctx context.Context, view api.View, id string) (remote.Response, error) {
	result, err := c.requestView(ctx, view, id)
	if err != nil {
		return remote.Response{}, c.Kafka.WrapErr("requesting a report", err)
	}

	failure := fmt.Errorf("%s: %s", c.Kafka.Label, phrase.Escape(result.Error))
	switch {
	case result.NoGroup:
		return remote.Response{}, remote.NoGroupError(failure.Error())
	case result.Denied:
		return remote.Response{}, NoViewError{failure}
	case result.Error != "":
		return remote.Response{}, failure
	}
	return remote.ResponseOf(c.Kafka.Label, result.Body)
}

// requestView asks once for a view. An error is ErrNotServed, or that of the connection.
func (c *Client) requestView(ctx context.Context, view api.View, id string) (*api.ViewResult, error) {
	if c.tunnel(ctx) == carriesNoViews {
		return nil, ErrNotServed
	}
	r, err := c.ask(ctx, api.ViewRequest(view, id))
	if err != nil {
		return nil, err
	}
	return r.viewResult()
}

func (r groupResponse) viewResult() (*api.ViewResult, error) {
	var result api.ViewResult
	if r.code != nil || json.Unmarshal([]byte(r.text), &result) != nil {
		return nil, ErrNotServed
	}
	return &result, nil
}

// Report returns the sidecars' report on a group.
func (c *Client) Report(ctx context.Context, id string) (*report.Report, error) {
	return decode[report.Report](c.View(ctx, api.GroupView, id))
}

// OptionalReport is like Report, but returns an empty report instead of an error.
func (c *Client) OptionalReport(ctx context.Context, id string) *report.Report {
	if r, err := c.Report(ctx, id); err == nil {
		return r
	}
	return &report.Report{}
}

// History returns the sidecars' commit history of a group.
func (c *Client) History(ctx context.Context, id string) (*lag.CommitHistory, error) {
	return decode[lag.CommitHistory](c.View(ctx, api.HistoryView, id))
}

// KnownGroups returns the groups that the server lists if it is a sidecar, and none after any error.
func (c *Client) KnownGroups(ctx context.Context) []report.GroupSummary {
	for _, server := range c.servers {
		if server.Kind != Sidecar {
			return nil
		}
	}

	list, err := decode[report.List](c.viewOnClientPort(ctx, api.ListView, AnyGroup))
	if err != nil {
		return nil
	}
	return list.Groups
}

// ServesViews reports whether a sidecar can be asked for views, if only at --admin.
func (c *Client) ServesViews(server *Server) bool { return server.Kind != Broker || c.usesAdmin }

func decode[T any](response remote.Response, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	var value T
	if err := response.Decode(&value); err != nil {
		return nil, err
	}
	return &value, nil
}
