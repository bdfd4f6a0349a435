package sidecars

import (
	"errors"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Mistaken for a broker, a sidecar would not be asked whether Kafka has a change.
func TestIdentifyOutlastsBrokenConnections(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		server := cmdtest.FakeKafka(t)
		recoversAt := time.Now().Add(5 * time.Second)
		server.ControlKey(int16(kmsg.IncrementalAlterConfigs), func(req kmsg.Request) (kmsg.Response, error, bool) {
			server.KeepControl()
			if time.Now().Before(recoversAt) {
				return nil, errors.New("connection lost"), true
			}
			resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
			resp.Resources = []kmsg.IncrementalAlterConfigsResponseResource{{ErrorMessage: new(`{"body": {"node_id": "a"}}`)}}
			return resp, nil, true
		})
		k, err := remote.Connect(t.Context(), memnet.Net(t), "--bootstrap", server.ListenAddrs()[0], nil)
		if err != nil {
			t.Fatal(err)
		}
		client := New(k)
		defer client.Close()

		if found, err := client.Identify(t.Context(), "g"); err != nil || found.Kind != Sidecar || found.NodeID != "a" {
			t.Errorf("got %+v and %v, want sidecar a", found, err)
		}
	})
}
