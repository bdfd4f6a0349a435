package groups_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

func TestManyGroupsAreReadInBatches(t *testing.T) {
	t.Parallel()
	const groups = 600
	for name, c := range map[string]struct {
		versions    *kversion.Versions
		maxRequests int32
	}{
		"newest": {kversion.Stable(), 30},
		"2.8":    {kversion.V2_8_0(), groups + 30}, // its OffsetFetch names one group
	} {
		memnet.Run(t, name, func(t *testing.T) {
			kafka := cmdtest.FakeKafka(t, kfake.MaxVersions(c.versions), kfake.SeedTopics(2, "a"))
			addr := kafka.ListenAddrs()[0]
			exported := commitMany(t, addr, groups)
			var requests atomic.Int32
			kafka.Control(func(kmsg.Request) (kmsg.Response, error, bool) {
				requests.Add(1)
				return nil, nil, false
			})

			code, out, stderr := call(t, nil, "groups", "export", "--bootstrap", addr)
			if sent := requests.Swap(0); code != exit.OK || out != exported || sent > c.maxRequests {
				t.Errorf("export: exit code %d after %d requests:\n%.200s%s", code, sent, out, stderr)
			}
			code, out, stderr = call(t, nil, "groups", "list", "-o", "csv", "--bootstrap", addr)
			rows := strings.Count(out, ",Empty,0,2,")
			if sent := requests.Load(); code != exit.OK || rows != groups || sent > c.maxRequests {
				t.Errorf("list: exit code %d after %d requests:\n%.200s%s", code, sent, out, stderr)
			}
		})
	}
}

// commitMany gives each of n groups an offset of its own in topic a, and returns their export.
func commitMany(t *testing.T, addr string, n int64) string {
	admin := kadm.NewClient(cmdtest.Client(t, addr))
	var exported strings.Builder
	for i := range n {
		id := fmt.Sprintf("g%03d", i)
		offsets := kadm.Offsets{}
		for partition := range int32(2) {
			offsets.AddOffset("a", partition, i, -1)
			fmt.Fprintf(&exported, "%s,a,%d,%d\n", id, partition, i)
		}
		if err := admin.CommitAllOffsets(t.Context(), id, offsets); err != nil {
			t.Fatal(err)
		}
	}
	return exported.String()
}

func TestGroupsThatFailInABatchAreReadAlone(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t, kfake.SeedTopics(2, "a"))
		addr := kafka.ListenAddrs()[0]
		exported := commitMany(t, addr, 20)
		kafka.ControlKey(kmsg.OffsetFetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			return api.ErrorResponse(req, kerr.NotCoordinator.Code), nil, true
		})

		if code, out, stderr := call(t, nil, "groups", "export", "--bootstrap", addr); code != exit.OK || out != exported {
			t.Errorf("exit code %d:\n%s%s", code, out, stderr)
		}
	})
}

func TestListSelectsTheReadersOfTopics(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		brokers := cmdtest.FakeKafka(t, kfake.SeedTopics(2, "a", "b", "c")).ListenAddrs()
		_, s := run(t, t.TempDir(), brokers, "--upstream-offsets", "off")
		for _, topic := range []string{"a", "b", "c"} {
			cmdtest.Commit(t, brokers[0], topic, 0, "reads-"+topic)
			cmdtest.Commit(t, s.Addr(), topic, 0, "reads-"+topic)
		}

		g := &liveGroup{t: t}
		for _, at := range []string{"--bootstrap " + brokers[0], "--bootstrap " + s.Addr(), "--admin " + s.Status().Admin} {
			g.expect("list -o csv --topic a --topic c:1 "+at, exit.OK, "^group,.*\nreads-a,.*\nreads-c,.*\n$")
			g.expect("list --topic t "+at, exit.OK, "No group has")
			g.expect("list --topic missing "+at, exit.Failed, "does not exist")
			g.expect("describe gone "+at, exit.Failed, "offset-sidecar groups history "+at+" gone")
		}
	})
}
