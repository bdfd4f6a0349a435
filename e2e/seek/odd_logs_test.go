//go:build e2e

package seek

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// numbered returns the records from one number up to another, a second apart.
func numbered(topic string, epoch time.Time, from, to int) (records []*kgo.Record) {
	for n := from; n < to; n++ {
		at := epoch.Add(time.Duration(n) * time.Second)
		records = append(records, &kgo.Record{Topic: topic, Value: fmt.Append(nil, n), Timestamp: at})
	}
	return records
}

// The copy has the old offsets 300 to 999 at 0 to 699, as MirrorMaker leaves them after retention.
func TestImportFromAnotherClusterSkipsNothing(t *testing.T) {
	t.Parallel()
	const name = "mirrored"
	old, copied := rig.SharedKafka(t, lab.Newest), rig.SharedLiveKafka(t)
	epoch := time.Now().Add(-time.Hour)
	for k, from := range map[*lab.Kafka]int{old: 0, copied: 300} {
		rig.CreateTopic(t, k, name, 1)
		produce(t, rig.NewClient(t, k.Addrs()), numbered(name, epoch, from, 1000)...)
	}
	oldAdmin := rig.NewAdmin(t, old.Addrs())
	rig.SeedOffset(t, oldAdmin, name, 400, name)

	s := rig.StartSidecar(t, copied)
	args := []string{"groups", "import", "--group", name, "--from", old.Addrs(), "--bootstrap", s.Addr()}
	out, err := rig.TryCLI(t, append(args, "--execute")...)
	seek := regexp.MustCompile(`offset-sidecar (groups seek .*)`).FindStringSubmatch(out)
	if err == nil || seek == nil {
		t.Fatalf("want a refusal that suggests a seek, got %v:\n%s", err, out)
	}
	rig.RunCLI(t, strings.Fields(seek[1]))
	rig.WaitOffset(t, rig.NewAdmin(t, copied.Addrs()), name, name, 100)

	onlyDescribe := kadm.NewACLs().Topics(name).ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpDescribe).
		Allow("User:ANONYMOUS").AllowHosts()
	_, err = oldAdmin.CreateACLs(rig.Context(t), onlyDescribe)
	rig.Check(t, err)
	wait.For(t, "a refusal because the records cannot be read", func() bool {
		out, err := rig.TryCLI(t, args...)
		return err != nil && strings.Contains(out, "cannot be compared") && strings.Contains(out, "TOPIC_AUTHORIZATION_FAILED")
	})
}

func TestWrittenRangeIgnoresRetriedRecords(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	name := rig.CreateTopic(t, k, "retried", 1)
	epoch := time.Now().Add(-6 * time.Hour).Truncate(time.Second)
	records := numbered(name, epoch, 0, 20_000)
	for n := 199; n < len(records); n += 200 {
		records[n].Timestamp = epoch
	}
	from, to := records[3000].Timestamp.Format(time.RFC3339), records[3060].Timestamp.Format(time.RFC3339)
	produce(t, rig.NewClient(t, k.Addrs()), records...)

	rig.RunCLI(t, []string{"groups", "range", name, "--written", "--topic", name, "--from", from, "--to", to,
		"--bootstrap", k.Addrs()}, "The file has 61 records")
}

// Nothing tells these resets from the commits of a consumer that uses assign().
func TestEventsMentionEveryResetWithKafkasTool(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	h := history{t, k, rig.NewAdmin(t, s.Addr()), rig.CreateTopic(t, k, "reset-twice", 1)}
	rig.Produce(t, k.Addrs(), h.name, 0, 100)
	h.commit(90)

	for _, offset := range []string{"50", "20"} {
		rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", s.Addr(), "--group", h.name, "--topic", h.name,
			"--reset-offsets", "--to-offset", offset, "--execute")
	}
	h.succeeds(s.Addr(), "history --events", "lacks 2 rewinds", "Omit --events")
}
