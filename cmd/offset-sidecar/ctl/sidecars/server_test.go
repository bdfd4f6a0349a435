package sidecars

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kfake"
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
			return respond(req, `{"body": {"node_id": "a"}}`), nil, true
		})
		client := connectTo(t, server)

		if found, err := client.Identify(t.Context(), "g"); err != nil || found.Kind != Sidecar || found.NodeID != "a" {
			t.Errorf("got %+v and %v, want sidecar a", found, err)
		}
	})
}

func TestCommandsThatCannotWorkAreRefused(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		server := cmdtest.FakeKafka(t)
		server.ControlKey(int16(kmsg.IncrementalAlterConfigs), func(req kmsg.Request) (kmsg.Response, error, bool) {
			server.KeepControl()
			return respond(req, `{"group": "g"}`), nil, true
		})
		client := connectTo(t, server)

		if _, err := client.Validate(t.Context(), "g", nil); !errors.Is(err, ErrOutdated) {
			t.Errorf("at a sidecar before 0.8.0: got %v", err)
		}
		huge := &group.Command{Targets: []group.Target{{Metadata: strings.Repeat("x", wire.MaxCommand)}}}
		if _, err := client.Validate(t.Context(), "g", huge); !IsRefusal(err) || !strings.Contains(err.Error(), "--topic") {
			t.Errorf("for a huge command: got %v", err)
		}
	})
}

func TestCommandWithUnknownOutcomeNamesItsCluster(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		server := cmdtest.FakeKafka(t)
		client := connectTo(t, server)
		client.Kafka.AddressArgs = []string{"--bootstrap", "pod:9"}
		server.ControlKey(int16(kmsg.IncrementalAlterConfigs), func(kmsg.Request) (kmsg.Response, error, bool) {
			server.KeepControl()
			return nil, errors.New("connection lost"), true
		})

		_, err := client.Execute(t.Context(), time.Now(), "g", &group.Command{Action: group.PauseAction})
		if want := "'offset-sidecar groups describe --bootstrap pod:9 g'"; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	})
}

func respond(req kmsg.Request, result string) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	resp.Resources = []kmsg.IncrementalAlterConfigsResponseResource{{ErrorMessage: &result}}
	return resp
}

func connectTo(t *testing.T, server *kfake.Cluster) *Client {
	k, err := remote.Connect(t.Context(), memnet.Net(t), "--bootstrap", server.ListenAddrs()[0], nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(k.Close)
	return New(k)
}
