package groups

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Version 0.2.0 refuses even a dry run of adopt for a group that it could not read upstream.
func TestOlderSidecarThatRefusesAMigrationIsNotMistakenForKafka(t *testing.T) {
	var code atomic.Int32
	older, err := kfake.NewCluster(kfake.NumBrokers(1))
	if err != nil {
		t.Fatal(err)
	}
	defer older.Close()
	older.ControlKey(int16(kmsg.IncrementalAlterConfigs), func(req kmsg.Request) (kmsg.Response, error, bool) {
		older.KeepControl()
		result := kmsg.IncrementalAlterConfigsResponseResource{ResourceName: "g", ErrorCode: kerr.InvalidConfig.Code}
		if req.(*kmsg.IncrementalAlterConfigsRequest).Resources[0].Configs[0].Name == command.HomeConfig {
			result.ErrorCode, result.ErrorMessage = int16(code.Load()), new("no answer from upstream")
		}
		resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
		resp.Resources = append(resp.Resources, result)
		return resp, nil, true
	})
	k, err := newClient(remote.Connect(t.Context(), memnet.Net(t), "--bootstrap", older.ListenAddrs()[0], nil))
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	for refusal, want := range map[*kerr.Error]string{
		kerr.InvalidRequest: "upgrade all of them", kerr.UnknownServerError: "no answer from upstream",
	} {
		code.Store(int32(refusal.Code))
		if err := k.checkControl(t.Context(), "g", "--live"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("after %s: got %v, want %q", refusal.Message, err, want)
		}
	}
}
