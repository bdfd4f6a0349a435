package router

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// alteration is the local change to one resource, and the outcome for that resource.
type alteration struct {
	kind      kmsg.ConfigResourceType
	name      string
	changes   map[string]*string // nil if the resource has no local configuration; a nil value deletes the entry
	replace   bool               // delete the entries that are not in changes
	forwarded bool               // some entries are sent to the upstream
	code      int16
	message   *string
}

func (a *alteration) hasLocalPart() bool { return a.changes != nil }

func (a *alteration) hasFailed() bool { return a.code != 0 }

func (a *alteration) fail(err *kerr.Error, message string) {
	a.code = err.Code
	a.message = &message
}

func (a *alteration) set(name string, value *string) {
	if _, duplicate := a.changes[name]; duplicate {
		a.fail(kerr.InvalidRequest, name+" is specified more than once")
	}
	a.changes[name] = value
}

// merge returns the group's new configuration, or nil if there is no local change or the alteration has failed. An
// invalid configuration makes it fail.
func (a *alteration) merge(s *group.State) map[string]string {
	if a.hasFailed() || !a.hasLocalPart() {
		return nil
	}
	values, err := s.MergeConfig(a.name, a.changes, a.replace)
	if err != nil {
		a.fail(kerr.InvalidConfig, err.Error())
	}
	return values
}

// setUpstreamResult copies the resource's outcome from the upstream's response.
func (a *alteration) setUpstreamResult(response kmsg.Response, err error) {
	// This stands unless the response lists the resource.
	a.code, a.message = noResponse(err)

	take := func(kind kmsg.ConfigResourceType, name string, code int16, message *string) {
		if kind == a.kind && name == a.name {
			a.code = code
			a.message = message
		}
	}
	switch resp := response.(type) {
	case *kmsg.IncrementalAlterConfigsResponse:
		for _, r := range resp.Resources {
			take(r.ResourceType, r.ResourceName, r.ErrorCode, r.ErrorMessage)
		}
	case *kmsg.AlterConfigsResponse:
		for _, r := range resp.Resources {
			take(r.ResourceType, r.ResourceName, r.ErrorCode, r.ErrorMessage)
		}
	}
}

// alterConfigs sends remote to the upstream, and then applies each local change whose resource it did not reject.
func (rt *Router) alterConfigs(r *queue.Request, alterations []*alteration, remote kmsg.Request, validateOnly bool) {
	if !slices.ContainsFunc(alterations, func(a *alteration) bool { return a.forwarded }) {
		remote = nil
	}

	rt.forwardConfigs(r, remote, func(response kmsg.Response, err error) {
		now := time.Now()
		if rt.loop.DiskIsFull(now) {
			rt.loop.Fail(r, api.TimeoutCode(r.Body))
			return
		}
		if rt.repeatAfterMigration(r, alterations) {
			return
		}

		for _, a := range alterations {
			if a.forwarded {
				a.setUpstreamResult(response, err)
			}
			values := a.merge(rt.state())
			if values == nil || validateOnly {
				continue
			}
			rt.loop.Edit(now, func(ed group.Editor) { ed.Configure(a.name, values) })
		}

		resp := alterResponse(r.Body, alterations)
		rt.loop.Confirm(now, r, group.Reply{Response: resp, ReadBarrier: true, AcksEarlier: !validateOnly})
	})
}

// repeatAfterMigration routes r again, and reports true, if a migration could lose one of its changes.
func (rt *Router) repeatAfterMigration(r *queue.Request, alterations []*alteration) bool {
	for _, a := range alterations {
		if !api.IsGroupConfig(a.kind) {
			continue
		}

		// In these phases the group's configuration is being copied to its new owner.
		if phase := rt.phaseOf(a.name); phase == ownership.Writing || phase == ownership.Claiming {
			rt.wait(r, a.name)
			return true
		}

		// If the owner has changed since r was split, it is split again at once.
		if a.hasLocalPart() != rt.hasLocalConfig(a.kind, a.name) {
			rt.sessions.Park(r, a.name, time.Now())
			return true
		}
	}
	return false
}

// takeLocalEntries adds the entries of a resource that the sidecars store to a, and returns those for the upstream.
// It sets a.forwarded, which is false if the local entries are invalid.
func takeLocalEntries[E any](rt *Router, a *alteration, entries []E, name func(*E) string, add func(E)) []E {
	if !rt.hasLocalConfig(a.kind, a.name) {
		a.forwarded = true
		return entries
	}

	local, remote := api.Partition(entries, func(e *E) bool { return group.IsLocalConfig(name(e)) })
	a.changes = map[string]*string{}
	for _, e := range local {
		add(e)
	}

	// The local entries are validated now, so that the upstream does not apply one half of an invalid change.
	a.merge(rt.state())
	a.forwarded = !a.hasFailed() && len(remote) > 0
	return remote
}

// splitIncrementalAlter returns an alteration for each resource, and the request for the upstream.
func (rt *Router) splitIncrementalAlter(req *kmsg.IncrementalAlterConfigsRequest) ([]*alteration, kmsg.Request) {
	type entry = kmsg.IncrementalAlterConfigsRequestResourceConfig
	var alterations []*alteration
	remote := *req
	remote.Resources = nil
	for _, resource := range req.Resources {
		a := &alteration{kind: resource.ResourceType, name: resource.ResourceName}
		add := func(e entry) {
			switch {
			case e.Op == kmsg.IncrementalAlterConfigOpDelete:
				a.set(e.Name, nil)
			case e.Op == kmsg.IncrementalAlterConfigOpSet && e.Value != nil:
				a.set(e.Name, e.Value)
			default:
				a.fail(kerr.InvalidConfig, e.Name+" can only be set to a value or deleted")
			}
		}
		resource.Configs = takeLocalEntries(rt, a, resource.Configs, func(e *entry) string { return e.Name }, add)

		alterations = append(alterations, a)
		if a.forwarded {
			remote.Resources = append(remote.Resources, resource)
		}
	}
	return alterations, &remote
}

// splitAlter is splitIncrementalAlter for AlterConfigs, which replaces a resource's whole configuration.
func (rt *Router) splitAlter(req *kmsg.AlterConfigsRequest) ([]*alteration, kmsg.Request) {
	type entry = kmsg.AlterConfigsRequestResourceConfig
	var alterations []*alteration
	remote := *req
	remote.Resources = nil
	for _, resource := range req.Resources {
		a := &alteration{kind: resource.ResourceType, name: resource.ResourceName, replace: true}
		add := func(e entry) { a.set(e.Name, e.Value) }
		resource.Configs = takeLocalEntries(rt, a, resource.Configs, func(e *entry) string { return e.Name }, add)

		alterations = append(alterations, a)
		if a.forwarded {
			remote.Resources = append(remote.Resources, resource)
		}
	}
	return alterations, &remote
}

// alterResponse returns the response to req, with the outcome of each alteration.
func alterResponse(req kmsg.Request, alterations []*alteration) kmsg.Response {
	response := req.ResponseKind()
	for _, a := range alterations {
		result := kmsg.AlterConfigsResponseResource{
			ResourceType: a.kind, ResourceName: a.name, ErrorCode: a.code, ErrorMessage: a.message,
		}
		switch resp := response.(type) {
		case *kmsg.IncrementalAlterConfigsResponse:
			resp.Resources = append(resp.Resources, kmsg.IncrementalAlterConfigsResponseResource(result))
		case *kmsg.AlterConfigsResponse:
			resp.Resources = append(resp.Resources, result)
		}
	}
	return response
}
