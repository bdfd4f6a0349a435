package main

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
)

// asCommand lets a client fetch the offsets of a group without members during an outage, when a consumer has to wait.
var asCommand = kgo.ClientID(api.CommandClientID)

// blackHole is a listener whose connections drop all input once dropping is set.
type blackHole struct {
	net.Listener
	dropping atomic.Bool
}

// option makes a broker listen through l.
func (l *blackHole) option(t *testing.T) kfake.Opt {
	return kfake.ListenFn(func(network, addr string) (_ net.Listener, err error) {
		l.Listener, err = memnet.Net(t).Listen(network, addr)
		return l, err
	})
}

func (l *blackHole) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return blackHoleConn{conn, l}, err
}

type blackHoleConn struct {
	net.Conn
	hole *blackHole
}

func (c blackHoleConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.hole.dropping.Load() {
			return n, err
		}
	}
}

// The commands that only show what the sidecars know work without the upstream cluster. Those that check it fail.
func TestReadOnlyCommandsWorkDuringOutage(t *testing.T) {
	t.Parallel()
	for _, outage := range []string{"refused", "black hole"} {
		memnet.Run(t, outage, func(t *testing.T) {
			hole, dir := &blackHole{}, t.TempDir()
			kafka := cmdtest.FakeKafka(t, kfake.SeedTopics(2, "a", "b"), hole.option(t))
			// call allows wait.Timeout, so the export fails if each group waits for a second.
			var used []string
			exported := ""
			for i := range int(wait.Timeout/time.Second) + 5 {
				used = append(used, fmt.Sprintf("g%03d", i))
				exported += strings.ReplaceAll("G,a,0,5\nG,a,1,5\nG,b,0,7\nG,b,1,7\n", "G", used[i])
			}
			exported += "released,a,0,3\nreleased,a,1,3\n"
			i, s := run(t, dir, kafka.ListenAddrs(), "--max-drain", "2s")
			cmdtest.Commit(t, s.Addr(), "a", 3, "released")
			i.Stop(t)
			_, s = run(t, dir, kafka.ListenAddrs(), "--max-drain", "100ms")
			cmdtest.Commit(t, kafka.ListenAddrs()[0], "a", 5, used...) // imported offsets are checked upstream before a fetch
			cmdtest.Commit(t, s.Addr(), "b", 7, used...)
			if hole.dropping.Store(true); outage == "refused" {
				kafka.Close()
			}

			type result struct {
				code int
				text string
			}
			commands := map[string]result{
				"groups export":            {exit.Partial, exported},
				"status":                   {0, "active is this sidecar"},
				"members":                  {0, "alive"},
				"wait":                     {0, ""},
				"groups list":              {0, "released"},
				"groups describe released": {0, "OFFSET"},
				"groups history released":  {0, "COMMITTED"},
			}
			if outage == "refused" { // behind a black hole, each of these waits for seconds
				commands["groups undo g000 --to 1ms"] = result{0, "Nothing was changed"}
				commands["groups delete g000"] = result{0, "4 offsets would be deleted"}
				commands["groups explain released"] = result{0, "released: "}
				commands["adopt released"] = result{0, "Nothing was changed"}
				commands["handover released"] = result{0, "Nothing was changed"}
				commands["doctor"] = result{exit.Failed, "connection refused"}
				commands["adopt --check g000"] = result{exit.Failed, "connection refused"}
			}
			env := []string{
				"OFFSET_SIDECAR_ADMIN=" + s.Status().Admin, "OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_HTTP=" + s.Status().HTTP,
			}
			for _, command := range slices.Sorted(maps.Keys(commands)) {
				code, stdout, stderr := call(t, env, strings.Fields(command)...)
				if want := commands[command]; code != want.code || !strings.Contains(stdout+stderr, want.text) {
					t.Errorf("%s: exit code %d, want %d and %.80q:\n%s%s", command, code, want.code, want.text, stdout, stderr)
				}
				if command == "groups export" && !strings.Contains(stderr, "upstream cluster is unreachable") {
					t.Errorf("the export does not say that it may be out of date: %q", stderr)
				}
			}
		})
	}
}

// The sidecars' copy of such a group is out of date, so an export must not contain it.
func TestStoredOffsetsExcludeGroupsThatUpstreamOwns(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		_, s := run(t, t.TempDir(), cmdtest.FakeKafka(t, kfake.SeedTopics(2, "a")).ListenAddrs())
		cmdtest.Commit(t, s.Addr(), "a", 3, "g")
		if code, _, stderr := call(t, nil, "handover", "g", "--execute", "--bootstrap", s.Addr()); code != 0 {
			t.Fatal(stderr)
		}
		stored := kadm.NewClient(cmdtest.Client(t, s.Addr(), kgo.ClientID(api.StoredOffsetsClientID)))
		if offsets, err := stored.FetchOffsets(t.Context(), "g"); !errors.Is(err, kerr.OperationNotAttempted) {
			t.Errorf("got %v, %v", offsets, err)
		}
	})
}
