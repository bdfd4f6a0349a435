package groups_test

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

func TestImportPointsOutRenamedCopy(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		atSource, atTarget []string
		flags              string
		isFromFile         bool
		wantsHint          bool
		wants              []string // instead of the hint for old.t
	}{
		"renamed":                 {atTarget: []string{"old.t"}, wantsHint: true},
		"from two clusters":       {atTarget: []string{"eu.t", "us.t"}, wants: []string{`one of eu\.t, us\.t may be`, "--topic COPY"}},
		"beside a similar name":   {atTarget: []string{"old.t", "T"}, isFromFile: true, wants: []string{`did you mean .?T`, `old\.t may be`}},
		"with trusted offsets":    {atTarget: []string{"old.t"}, flags: " --trust-offsets", wantsHint: true},
		"from a file":             {atTarget: []string{"old.t"}, isFromFile: true, wantsHint: true},
		"beside its old name":     {atTarget: []string{"old.t", "t"}, wantsHint: true},
		"only a similar name":     {atTarget: []string{"oldt", "t.old"}},
		"a name in both clusters": {atSource: []string{"old.t"}, atTarget: []string{"old.t"}},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			old := numberedLog{to: 100}.start(t, time.Now().Add(-time.Hour))
			target := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
			for addr, topics := range map[string][]string{old: test.atSource, target: test.atTarget} {
				for _, topic := range topics {
					cmdtest.Produce(t, addr, topic, 0, 1)
				}
			}
			g := &liveGroup{t: t}
			g.commitEach(old, 40)

			from := "--from " + old
			if test.isFromFile {
				from = cmdtest.File(t, "offsets.csv", "g,t,0,40\n")
			}
			args := "import --execute --bootstrap " + target + test.flags + " " + from
			if test.wants != nil {
				g.expect(args, exit.Failed, test.wants...)
				return
			}
			if !test.wantsHint {
				cmdtest.AssertLacks(t, g.expect(args, exit.Failed), "rename")
				return
			}
			g.expect(args, exit.Failed, ` old\.t may be its copy`, "MirrorMaker 2 and MSK Replicator rename topics",
				"IdentityReplicationPolicy", `seek GROUP --topic old\.t --to TIME`)
		})
	}
}
