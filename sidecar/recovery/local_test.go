package recovery

import (
	"context"
	"fmt"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// silentKafka denies access to one group, and does not respond for any other.
type silentKafka struct{ denied string }

func (k silentKafka) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if req.(*kmsg.DescribeGroupsRequest).Groups[0] != k.denied {
		<-ctx.Done()
		return nil, ctx.Err()
	}

	described := kmsg.NewDescribeGroupsResponseGroup()
	described.Group = k.denied
	described.ErrorCode = kerr.GroupAuthorizationFailed.Code
	return &kmsg.DescribeGroupsResponse{Groups: []kmsg.DescribeGroupsResponseGroup{described}}, nil
}

func TestTimeoutsOfOtherGroupsDoNotHideADenial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		topics := map[string][]string{}
		for i := range 50 {
			topics[fmt.Sprint("g", i)] = []string{"orders"}
		}

		start := time.Now()
		got, complete := findDenials(t.Context(), silentKafka{denied: "g7"}, topics)
		want := ownership.Denials{"g7": {"orders"}}
		if complete || !reflect.DeepEqual(got, want) {
			t.Errorf("got %v, %v; want %v, false", got, complete, want)
		}
		if took := time.Since(start); took > upstreamTimeout {
			t.Errorf("the checks took %v, want at most %v", took, upstreamTimeout)
		}
	})
}
