package proxy

import (
	"encoding/json"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/proxy/acl"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// serveView responds to an api.ViewRequest. A view can be large, so it first waits for the client to read the earlier
// responses.
func (c *conn) serveView(h wire.RequestHeader, req *kmsg.IncrementalAlterConfigsRequest) (kmsg.Response, error) {
	err := c.awaitQueue()
	if err != nil {
		return nil, err
	}

	var mayDescribe api.ViewACL
	if c.acls != nil {
		mayDescribe = func(resource kmsg.ACLResourceType, name string) (allowed bool) {
			if err == nil {
				p := acl.Permission{Operation: kmsg.ACLOperationDescribe, Resource: resource, Name: name}
				allowed, err = runCheck(c, h, p, (*acl.Check).Permission)
			}
			return allowed && err == nil
		}
	}

	r := &req.Resources[0]
	resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	text, _ := json.Marshal(c.proxy.config.View(c.ctx, api.ViewOf(req), r.ResourceName, mayDescribe))
	resp.Resources = []kmsg.IncrementalAlterConfigsResponseResource{
		{ResourceType: r.ResourceType, ResourceName: r.ResourceName, ErrorMessage: new(string(text))},
	}
	return resp, err
}
