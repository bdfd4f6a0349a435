package groups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// noViewError means that --bootstrap does not serve a view, at least to this login.
type noViewError struct{ error }

// adminView fetches a view from --admin.
func adminView(c *subcommand.Invocation, view api.View, id string) (remote.Response, error) {
	query := "/?format=json&group=" + url.QueryEscape(id)
	paths := map[api.View]string{
		api.ListView:    "/groups?format=json",
		api.GroupView:   "/groups" + query,
		api.HistoryView: "/history" + query,
	}
	return remote.Get(c, paths[view])
}

// view fetches a view from the cluster that k is connected to.
func (k *kafkaClient) view(
	ctx context.Context, c *subcommand.Invocation, view api.View, id string,
) (remote.Response, error) {
	s, err := k.identify(ctx, id)
	switch {
	case err != nil:
		return remote.Response{}, err
	case k.adminMatches:
		return adminView(c, view, id)
	case s.kind == plainBroker:
		return remote.Response{}, noViewError{k.needsSidecarError("'groups " + c.Command.Name + "'")}
	case s.kind == olderSidecar:
		if err := k.findAdmin(ctx, c); err != nil {
			return remote.Response{}, noViewError{err}
		}
		return adminView(c, view, id)
	}

	result, err := k.requestView(ctx, view, id)
	switch {
	case err != nil:
		return remote.Response{}, k.WrapErr("requesting a report", err)
	case result.NoGroup:
		return remote.Response{}, remote.NoGroupError(k.Label + ": " + phrase.Escape(result.Error))
	case result.Denied:
		return remote.Response{}, noViewError{fmt.Errorf("%s: %s", k.Label, phrase.Escape(result.Error))}
	case result.Error != "":
		return remote.Response{}, fmt.Errorf("%s: %s", k.Label, phrase.Escape(result.Error))
	default:
		return remote.ResponseOf(k.Label, result.Body)
	}
}

// optionalReport returns the sidecars' report on a group, or an empty one.
func (k *kafkaClient) optionalReport(ctx context.Context, c *subcommand.Invocation, id string) *report.Report {
	r := &report.Report{}
	if resp, err := k.view(ctx, c, api.GroupView, id); err == nil {
		_ = resp.Decode(r)
	}
	return r
}

// requestView asks the sidecar at --bootstrap for a view.
func (k *kafkaClient) requestView(ctx context.Context, view api.View, id string) (result *api.ViewResult, err error) {
	if k.isKnownBroker(ctx) {
		return nil, errNoControl
	}
	resp, err := k.Raw.AskSeed(ctx, api.ViewRequest(view, id))
	if err != nil {
		return nil, err
	}

	// The response has no field for a result, so a sidecar puts it into the error message.
	for _, r := range resp.(*kmsg.IncrementalAlterConfigsResponse).Resources {
		if r.ErrorCode != 0 || r.ErrorMessage == nil {
			continue
		}
		if err := json.Unmarshal([]byte(*r.ErrorMessage), &result); err == nil {
			return result, nil
		}
	}
	return nil, errNoControl
}

// reportFetcher returns the function that fetches a view from --bootstrap if that is set, and otherwise from --admin.
// If --bootstrap does not serve the view, it calls fallback.
func reportFetcher(c *subcommand.Invocation, view api.View, fallback brokerReport) func() (remote.Response, error) {
	return func() (remote.Response, error) {
		id := commandGroup(c)
		if !c.IsSet("bootstrap") {
			return adminView(c, view, id)
		}

		ctx, k, done, err := connectGroups(c)
		if err != nil {
			return remote.Response{}, err
		}
		defer done()
		resp, err := k.view(ctx, c, view, id)
		if !errors.As(err, new(noViewError)) {
			return resp, err
		}

		value, fallbackErr := fallback(k, ctx, c)
		if errors.Is(fallbackErr, errors.ErrUnsupported) {
			return resp, err
		}
		if fallbackErr != nil {
			return resp, fallbackErr
		}
		return remote.ResponseOf(k.Label, value)
	}
}
