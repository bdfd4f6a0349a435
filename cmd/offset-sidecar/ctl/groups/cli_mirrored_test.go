package groups_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// startMirroredGroup returns a mirrored group g at the offset 7, and a switch that makes its broker refuse changes.
func startMirroredGroup(t *testing.T) (*liveGroup, *atomic.Bool) {
	t.Helper()
	kafka := cmdtest.FakeKafka(t, kfake.SeedTopics(4, "u", "__consumer_offsets"))
	isRefusing := new(atomic.Bool)
	for _, key := range []kmsg.Key{kmsg.OffsetCommit, kmsg.DeleteGroups} {
		kafka.ControlKey(key.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			kafka.KeepControl()
			if !isRefusing.Load() {
				return nil, nil, false
			}
			return api.ErrorResponse(req, kerr.CoordinatorNotAvailable.Code), nil, true
		})
	}

	broker := kafka.ListenAddrs()[0]
	cmdtest.FillTopic(t, broker, "u")
	_, s := run(t, t.TempDir(), []string{broker}, "--max-drain", "10ms")
	env := []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
	g := &liveGroup{t: t, upstream: broker, sidecar: s.Addr(), env: env}
	g.expect("seek g --topic u --to 7 --execute", exit.OK)
	return g, isRefusing
}

func TestChangeSucceedsOnlyOnceKafkaHasIt(t *testing.T) {
	t.Parallel()
	commands := map[string]func(g *liveGroup) string{
		"seek":      func(*liveGroup) string { return "seek g --topic u --to 2" },
		"live seek": func(*liveGroup) string { return "seek g --topic u --to 2 --live" },
		"clone":     func(*liveGroup) string { return "clone g copy" },
		"import":    func(g *liveGroup) string { return "import " + cmdtest.File(g.t, "offsets.csv", "g,u,0,2\n") },
		"delete":    func(*liveGroup) string { return "delete g" },
		"pause":     func(*liveGroup) string { return "pause g" },
		"undo": func(g *liveGroup) string {
			then := moment()
			g.expect("seek g --topic u --to 9 --execute", exit.OK)
			return "undo g --to " + then
		},
	}
	for name, prepare := range commands {
		memnet.Run(t, name, func(t *testing.T) {
			g, isRefusing := startMirroredGroup(t)
			command := prepare(g) + " --execute"

			// A recent commit would look like that of an assign() consumer.
			time.Sleep(40 * time.Second)
			isRefusing.Store(true)
			g.expect(command, exit.Partial, "not confirmed by Kafka|stored only in the sidecars")
			isRefusing.Store(false)
		})
	}
}

func TestDeleteWaitsForKafka(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g, _ := startMirroredGroup(t)
		g.expect("delete g --execute", exit.OK)
		cmdtest.AssertLacks(t, g.expect("export --bootstrap "+g.upstream, exit.OK), "g,u")
	})
}
