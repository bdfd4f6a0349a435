package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	viewTimeout = 10 * time.Second
	maxViews    = 4 // built at a time
)

var errViewDenied = errors.New("not authorized")

// view serves a report on the client port.
func (s *Sidecar) view(ctx context.Context, view api.View, id string, mayDescribe api.ViewACL) api.ViewResult {
	var value any
	var err error
	switch {
	case view == api.SidecarView:
		failure := s.upstream.Err()
		isLogin := errors.Is(failure, upstream.ErrLoginRequired) || errors.Is(failure, upstream.ErrLoginRejected)
		value = api.SidecarInfo{
			NodeID: s.node().ID(), ClusterID: s.node().Status().ClusterID, Outage: failure != nil && !isLogin,
			Mode: s.config.Mirror.Modes.Of(id).String(), MirrorEvery: s.config.Mirror.Every.String(),
		}
	case mayDescribe == nil:
		value, err = s.buildView(ctx, view, id)
	default:
		value, err = s.buildCheckedView(ctx, view, id, mayDescribe)
	}
	if err != nil {
		return api.ViewResult{
			Error: err.Error(), NoGroup: errors.Is(err, admin.ErrNoGroup), Denied: errors.Is(err, errViewDenied),
		}
	}
	body, _ := json.Marshal(value)
	return api.ViewResult{Body: body}
}

func (s *Sidecar) buildView(ctx context.Context, view api.View, id string) (any, error) {
	ctx, cancel := context.WithTimeout(ctx, viewTimeout)
	defer cancel()
	select {
	case s.viewSlots <- struct{}{}:
		defer func() { <-s.viewSlots }()
	case <-ctx.Done():
		return nil, errors.New("the sidecar is busy with other reports; try again")
	}
	switch view {
	case api.ListView:
		return s.groupReports(ctx)
	case api.GroupView:
		return s.groupReport(ctx, id)
	case api.HistoryView:
		return s.commitHistory(ctx, id)
	}
	return nil, fmt.Errorf("unknown view %q; upgrade the sidecar", view)
}

// buildCheckedView returns a group's history in the topics that the client may describe, or its report if the client
// may describe all of them. A report's sentences and a list's totals cannot be filtered.
func (s *Sidecar) buildCheckedView(ctx context.Context, view api.View, id string, mayDescribe api.ViewACL) (any, error) {
	if view == api.ListView || !mayDescribe(kmsg.ACLResourceTypeGroup, id) {
		return nil, fmt.Errorf("%w: your login needs an ACL for DESCRIBE on GROUP %q", errViewDenied, id)
	}

	value, err := s.buildView(ctx, view, id)
	if errors.Is(err, admin.ErrNoGroup) { // its text can name other groups
		return nil, noGroupDataError(fmt.Sprintf("the sidecars have no record of group %q", id))
	} else if err != nil {
		return nil, errors.New("no coordinator is responding; check 'offset-sidecar status'")
	}

	visible := map[string]bool{"": true}
	hidden := func(topic string) bool {
		if _, checked := visible[topic]; !checked {
			visible[topic] = mayDescribe(kmsg.ACLResourceTypeTopic, topic)
		}
		return !visible[topic]
	}

	if h, ok := value.(*lag.CommitHistory); ok {
		h.Commits = slices.DeleteFunc(h.Commits, func(c group.Commit) bool { return hidden(c.Topic) })
		h.Events = slices.DeleteFunc(h.Events, func(e group.Event) bool { return namesTopic(e, hidden) })
		for i := range h.Releases {
			h.Releases[i].HideTopics(hidden)
		}
		return h, nil
	}

	r := value.(*report.Report)
	r.Sidecars = ""
	if namesTopic(r, hidden) || len(r.Open) > 0 || len(r.Refusals) > 0 {
		return nil, fmt.Errorf("%w: the report on group %q names open transactions, rejected requests or topics "+
			"that your login may not see; use 'offset-sidecar groups describe', or --admin", errViewDenied, id)
	}
	hideJoinReasons(r)
	r.Explain()
	return r, nil
}

// hideJoinReasons removes what the members said when they joined. The Java client lists topics there.
func hideJoinReasons(r *report.Report) {
	causes := slices.Clone(r.Causes)
	for _, rebalance := range r.Rebalances {
		causes = append(causes, rebalance.Causes...)
	}
	for _, c := range causes {
		for i := range c.Members {
			if c.Why != group.Left {
				c.Members[i].Reason = ""
			}
		}
	}
}

// namesTopic reports whether any topic in the JSON form of value matches. That also covers fields added later.
func namesTopic(value any, matches func(string) bool) bool {
	var walk func(key string, node any) bool
	walk = func(key string, node any) bool {
		switch node := node.(type) {
		case string:
			return (key == "topic" || key == "Topic" || key == "topics" || key == "missing_topics") && matches(node)
		case []any:
			return slices.ContainsFunc(node, func(item any) bool { return walk(key, item) })
		case map[string]any:
			isByTopic := key == "uncommitted"
			for key, item := range node {
				if (isByTopic && matches(key)) || walk(key, item) {
					return true
				}
			}
		}
		return false
	}
	var tree any
	text, _ := json.Marshal(value)
	return json.Unmarshal(text, &tree) != nil || walk("", tree)
}
