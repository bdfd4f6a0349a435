package groups_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// withoutLeader makes the broker report a partition as leaderless, as if its only replica were down.
func withoutLeader(k *devkafka.Kafka, topic string, partition int32) {
	info, addr := k.Cluster.TopicInfo(topic), k.Addrs()[0]
	host, port, _ := strings.Cut(addr, ":")
	k.Cluster.ControlKey(int16(kmsg.Metadata), func(r kmsg.Request) (kmsg.Response, error, bool) {
		k.Cluster.KeepControl()
		resp := r.ResponseKind().(*kmsg.MetadataResponse)
		b := kmsg.NewMetadataResponseBroker()
		b.Host = host
		for _, digit := range port {
			b.Port = 10*b.Port + digit - '0'
		}
		resp.Brokers = append(resp.Brokers, b)
		for _, requested := range r.(*kmsg.MetadataRequest).Topics {
			found := kmsg.NewMetadataResponseTopic()
			if found.Topic = requested.Topic; requested.Topic == nil || *requested.Topic != topic {
				found.ErrorCode = kerr.UnknownTopicOrPartition.Code
				resp.Topics = append(resp.Topics, found)
				continue
			}
			found.TopicID = info.TopicID
			for n := range int32(devkafka.Partitions) {
				p := kmsg.NewMetadataResponseTopicPartition()
				if p.Partition = n; n == partition {
					p.Leader, p.ErrorCode = -1, kerr.LeaderNotAvailable.Code
				}
				found.Partitions = append(found.Partitions, p)
			}
			resp.Topics = append(resp.Topics, found)
		}
		return resp, nil, true
	})
}

func TestFailingPartitionDoesNotBlockOthers(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		addr := kafka.Addrs()[0]
		cmdtest.FillTopic(t, addr, "t")
		cmdtest.Commit(t, addr, "t", 5, "a", "b")
		withoutLeader(kafka, "t", 1)
		for _, step := range []struct {
			args, file string
			code       int
			want       []string
			after      string // the groups' offsets afterwards
		}{
			{"seek a --topic t --to 3", "", exit.Partial, []string{"a in t-1: the partition has no leader"},
				"a,t,0,3 a,t,1,5 a,t,2,3 a,t,3,3 b,t,0,5 b,t,1,5 "},
			{"seek a --topic t:1 --to earliest", "", exit.Failed, []string{"a in t-1: the partition has no leader"},
				"a,t,0,3 a,t,1,5 a,t,2,3 a,t,3,3 b,t,0,5 b,t,1,5 "},
			{"clone b a", "", exit.Partial, []string{"a in t-2, t-3: keeps its own offset"},
				"a,t,0,5 a,t,1,5 a,t,2,3 a,t,3,3 b,t,0,5 b,t,1,5 "},
			{"import", "b,t,0,1\nb,gone,0,1\nb,t,7,1\nb,t,1,2\n", exit.Partial,
				[]string{"b in gone-0 (", ":2), t-7 (", ":3): no such partition"},
				"a,t,0,5 a,t,1,5 a,t,2,3 a,t,3,3 b,t,0,1 b,t,1,2 "},
		} {
			args := append([]string{"groups"}, strings.Fields(step.args)...)
			if step.file != "" {
				args = append(args, cmdtest.File(t, "o.csv", step.file))
			}
			args = append(args, "--bootstrap", addr)
			if code, _, stderr := call(t, nil, args...); code != step.code {
				t.Errorf("%s without --execute: %d %s", step.args, code, stderr)
			}
			code, out, stderr := call(t, nil, append(args, "--execute")...)
			if code != step.code || slices.ContainsFunc(step.want, func(s string) bool { return !strings.Contains(stderr, s) }) {
				t.Errorf("%s: %d %s%s", step.args, code, out, stderr)
			}
			if _, out, _ := call(t, nil, "groups", "export", "--bootstrap", addr); strings.ReplaceAll(out, "\n", " ") != step.after {
				t.Errorf("%s: %s", step.args, out)
			}
		}
	})
}

func TestExportSkipsUnreadableGroup(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		addr := kafka.Addrs()[0]
		cmdtest.FillTopic(t, addr, "t")
		cmdtest.Commit(t, addr, "t", 5, "open", "secret")
		kafka.Cluster.ControlKey(int16(kmsg.OffsetFetch), func(r kmsg.Request) (kmsg.Response, error, bool) {
			kafka.Cluster.KeepControl()
			req := r.(*kmsg.OffsetFetchRequest)
			if req.Group != "secret" && (len(req.Groups) == 0 || req.Groups[0].Group != "secret") {
				return nil, nil, false
			}
			resp := req.ResponseKind().(*kmsg.OffsetFetchResponse)
			resp.ErrorCode = kerr.GroupAuthorizationFailed.Code
			resp.Groups = []kmsg.OffsetFetchResponseGroup{{Group: "secret", ErrorCode: resp.ErrorCode}}
			return resp, nil, true
		})
		code, out, stderr := call(t, nil, "groups", "export", "--bootstrap", addr)
		if code != exit.Partial || out != "open,t,0,5\nopen,t,1,5\n" || !strings.Contains(stderr, "secret: ") ||
			!strings.Contains(stderr, "GROUP_AUTHORIZATION_FAILED") {
			t.Errorf("%d %s%s", code, out, stderr)
		}
	})
}

func TestSkipOffersABackfillOfTheBadRecordOnceItCanBeProcessed(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startIdleGroup(t)
		g.commitEach(g.sidecar, 2)
		cmdtest.AssertLacks(t, g.expect("seek g --topic t:0 --to +1", exit.OK), "backfill")

		save := " --execute --save " + filepath.Join(t.TempDir(), "bad.json")
		g.expect("seek g --topic t:0 --to 3"+save, exit.OK,
			`only offset 2 of t-0.* fix the application first.\n.*\n +offset-sidecar backfill .*bad.json.* --workers 1`)
		g.expect("seek g --topic t:0 --to 8"+save, exit.OK,
			`If offset 7 of t-0 is a bad record, .* --leave-out t:0:7.\n.*\n +offset-sidecar backfill`)
	})
}
