package proxy_test

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Redpanda 24.3 has no group settings. It treats a change as one to the brokers, and a read as a success.
func TestACLsWithRedpandasResponses(t *testing.T) {
	withACLs(t, func(t *testing.T, s *aclSetup) {
		redpanda := decodingHandler(func(req kmsg.Request) kmsg.Response {
			response := req.ResponseKind()
			switch resp := response.(type) {
			case *kmsg.DescribeGroupsResponse:
				resp.Groups = []kmsg.DescribeGroupsResponseGroup{{Group: "g"}}
			case *kmsg.OffsetDeleteResponse:
				resp.ErrorCode = kerr.GroupAuthorizationFailed.Code
			case *kmsg.DescribeConfigsResponse:
				resp.Resources = []kmsg.DescribeConfigsResponseResource{{ResourceName: "g"}}
			case *kmsg.IncrementalAlterConfigsResponse:
				resp.Resources = []kmsg.IncrementalAlterConfigsResponseResource{
					{ResourceName: "g", ErrorCode: kerr.ClusterAuthorizationFailed.Code}}
			case *kmsg.MetadataResponse:
				resp.Brokers = []kmsg.MetadataResponseBroker{{NodeID: 1, Host: "127.0.0.1", Port: 9001}}
			}
			return response
		})
		s.broker.handle.Store(&redpanda)
		s.echo.answer = func(r *coordinator.Request) {
			r.Done(&kmsg.DescribeGroupsResponse{Version: 5, Groups: []kmsg.DescribeGroupsResponseGroup{{Group: "g"}}}, nil)
		}
		s.client.login()
		describe := &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{"g"}, IncludeAuthorizedOperations: true}
		g := s.client.call(describe).(*kmsg.DescribeGroupsResponse).Groups[0]
		if g.ErrorCode != 0 || g.AuthorizedOperations != 1<<kmsg.ACLOperationRead|1<<kmsg.ACLOperationDescribe {
			t.Errorf("got %+v", g)
		}
	})
}
