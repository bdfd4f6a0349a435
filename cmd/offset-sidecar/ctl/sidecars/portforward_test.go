package sidecars

import (
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestRefusedBrokerPortNamesAllPortsToForward(t *testing.T) {
	closed, err := loopback.Reserve(2)
	if err != nil {
		t.Fatal(err)
	}

	sidecar := kfake.MustCluster(kfake.NumBrokers(1))
	defer sidecar.Close()
	sidecar.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
		sidecar.KeepControl()
		resp := req.ResponseKind().(*kmsg.MetadataResponse)
		resp.Brokers = []kmsg.MetadataResponseBroker{
			{NodeID: 1, Host: "127.0.0.1", Port: int32(closed + 1)}, {Host: "127.0.0.1", Port: int32(closed)},
		}
		return resp, nil, true
	})
	sidecar.ControlKey(int16(kmsg.IncrementalAlterConfigs), func(req kmsg.Request) (kmsg.Response, error, bool) {
		sidecar.KeepControl()
		resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
		resp.Resources = []kmsg.IncrementalAlterConfigsResponseResource{{ErrorMessage: new(`{"body": {}}`)}}
		return resp, nil, true
	})
	addr := sidecar.ListenAddrs()[0]
	k, err := remote.Connect(t.Context(), memnet.Net(t), "--bootstrap", addr, nil)
	if err != nil {
		t.Fatal(err)
	}
	k.AdminAddr = "127.0.0.1:19091" // before New, after which any dial may read it
	defer New(k).Close()
	_, _, err = k.Groups(t.Context(), nil)
	want := fmt.Sprintf("'kubectl port-forward POD 19091 %s %d %d'", settings.PortOf(addr), closed, closed+1)
	if !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %s", err, want)
	}
}
