package ctl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// noViewError means that --bootstrap does not serve a view, at least to this login.
type noViewError struct{ error }

// adminView fetches a view from --admin.
func adminView(c *subcommand.Invocation, view api.View, id string) (adminResponse, error) {
	query := "/?format=json&group=" + url.QueryEscape(id)
	return adminGet(c, map[api.View]string{
		api.ListView: "/groups?format=json", api.GroupView: "/groups" + query, api.HistoryView: "/history" + query,
	}[view])
}

// view fetches a view from the cluster that k is connected to.
func (k *kafkaClient) view(ctx context.Context, c *subcommand.Invocation, view api.View, id string) (adminResponse, error) {
	switch s, err := k.identify(ctx, id); {
	case err != nil:
		return adminResponse{}, err
	case k.adminMatches:
		return adminView(c, view, id)
	case s.kind == plainBroker:
		return adminResponse{}, noViewError{k.needsSidecarError("'groups " + c.Command.Name + "'")}
	case s.kind == olderSidecar:
		if err := k.findAdmin(ctx, c); err != nil {
			return adminResponse{}, noViewError{err}
		}
		return adminView(c, view, id)
	}
	switch result, err := k.requestView(ctx, view, id); {
	case err != nil:
		return adminResponse{}, k.wrapErr("requesting a report", err)
	case result.NoGroup:
		return adminResponse{}, noGroupError(k.label + ": " + phrase.Escape(result.Error))
	case result.Denied:
		return adminResponse{}, noViewError{fmt.Errorf("%s: %s", k.label, phrase.Escape(result.Error))}
	case result.Error != "":
		return adminResponse{}, fmt.Errorf("%s: %s", k.label, phrase.Escape(result.Error))
	default:
		return responseOf(k.label, result.Body)
	}
}

// optionalReport returns the sidecars' report on a group, or an empty one.
func (k *kafkaClient) optionalReport(ctx context.Context, c *subcommand.Invocation, id string) *report.Report {
	r := &report.Report{}
	if resp, err := k.view(ctx, c, api.GroupView, id); err == nil {
		_ = resp.decode(r)
	}
	return r
}

// requestView asks the first seed that responds.
func (k *kafkaClient) requestView(ctx context.Context, view api.View, id string) (result *api.ViewResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	for _, seed := range k.raw.SeedBrokers() {
		var resp *kmsg.IncrementalAlterConfigsResponse
		if resp, err = api.ViewRequest(view, id).RequestWith(ctx, seed); err != nil {
			continue
		}
		for _, r := range resp.Resources {
			if r.ErrorCode == 0 && r.ErrorMessage != nil && json.Unmarshal([]byte(*r.ErrorMessage), &result) == nil {
				return result, nil
			}
		}
		return nil, errNoControl
	}
	return nil, err
}

// responseOf encodes value as the admin API does.
func responseOf(label string, value any) (adminResponse, error) {
	body, err := json.MarshalIndent(value, "", "  ")
	return adminResponse{label, append(phrase.EscapeJSON(body), '\n')}, err
}

// reportFetcher returns the function that fetches a view from --bootstrap if that is set, and otherwise from --admin. If
// --bootstrap does not serve the view, it calls fallback unless that is nil.
func reportFetcher(c *subcommand.Invocation, view api.View, fallback brokerReport) func() (adminResponse, error) {
	return func() (adminResponse, error) {
		id := commandGroup(c)
		if !c.IsSet("bootstrap") {
			return adminView(c, view, id)
		}
		ctx, k, done, err := connectGroups(c)
		if err != nil {
			return adminResponse{}, err
		}
		defer done()
		resp, err := k.view(ctx, c, view, id)
		if fallback == nil || !errors.As(err, new(noViewError)) {
			return resp, err
		}
		value, err := fallback(k, ctx, c)
		if err != nil {
			return resp, err
		}
		return responseOf(k.label, value)
	}
}
