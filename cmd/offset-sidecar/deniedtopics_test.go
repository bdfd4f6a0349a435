package main

import (
	"encoding/base64"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

// The group g reads the topics orders and payroll. The user support may use the group and orders, but not see payroll.
func TestNoCommandPrintsADeniedTopic(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		allow := func(resource kmsg.ACLResourceType, name string) kfake.ACL {
			return kfake.ACL{
				Resource: resource, Name: name, Pattern: kmsg.ACLResourcePatternTypeLiteral,
				Operation: kmsg.ACLOperationAll, Allow: true,
			}
		}
		kafka := cmdtest.FakeKafka(t, kfake.EnableSASL(), kfake.EnableACLs(), kfake.Superuser("PLAIN", "app", "secret"),
			kfake.User("PLAIN", "support", "secret", allow(kmsg.ACLResourceTypeGroup, "g"), allow(kmsg.ACLResourceTypeTopic, "orders")),
			kfake.SeedTopics(2, "orders", "payroll"))
		loginOf := func(user string) kgo.Opt { return kgo.SASL(plain.Auth{User: user, Pass: "secret"}.AsMechanism()) }
		configOf := func(user string) string {
			return cmdtest.File(t, user, "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.password=secret\nsasl.username="+user)
		}
		_, s := run(t, t.TempDir(), kafka.ListenAddrs(), "--upstream-config", configOf("app"), "--client-acls", "upstream",
			"--join-token", strings.Repeat("0123456789abcdef", 4))
		as := func(user, args string) (code int, output string) {
			code, stdout, stderr := call(t, nil,
				append(strings.Fields("groups "+args), "--bootstrap", s.Addr(), "--command-config", configOf(user))...)
			return code, stdout + stderr
		}
		mustRun := func(args string) {
			t.Helper()
			if code, output := as("app", args); code != exit.OK && code != exit.Partial {
				t.Fatalf("%s has exited with %d:\n%s", args, code, output)
			}
		}

		// Each release processes ten records in partition 0 of both topics. The other partitions get no offset.
		producer := cmdtest.Client(t, kafka.ListenAddrs()[0], loginOf("app"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		startRelease := func(name string) *kgo.Client {
			for range 10 {
				if err := producer.ProduceSync(t.Context(), &kgo.Record{Topic: "orders"}, &kgo.Record{Topic: "payroll"}).FirstErr(); err != nil {
					t.Fatal(err)
				}
			}
			member := cmdtest.Client(t, s.Addr(), loginOf("app"), kgo.ClientID(name), kgo.ConsumerGroup("g"),
				kgo.ConsumeTopics("orders", "payroll"), kgo.Balancers(kgo.RangeBalancer()), kgo.DisableAutoCommit(),
				kgo.BlockRebalanceOnPoll())
			var processed atomic.Int64
			go func() {
				for {
					fetches := member.PollFetches(t.Context())
					if fetches.Err() == nil && member.CommitUncommittedOffsets(t.Context()) == nil {
						processed.Add(int64(fetches.NumRecords()))
					}
					member.AllowRebalance()
					if fetches.IsClientClosed() || t.Context().Err() != nil {
						return
					}
				}
			}()
			wait.For(t, "the commits of "+name, func() bool { return processed.Load() == 20 })
			return member
		}
		startRelease("app-v1").Close()
		startRelease("app-v2").Close()
		running := startRelease("app-v3")

		deniedID := kafka.TopicInfo("payroll").TopicID
		expectNothingDenied := func(what, output string) {
			t.Helper()
			for _, secret := range []string{"payroll", base64.RawStdEncoding.EncodeToString(deniedID[:])} {
				if strings.Contains(output, secret) {
					t.Errorf("%s shows %s:\n%s", what, secret, output)
				}
			}
		}
		checkAll := func() {
			t.Helper()
			for _, args := range []string{
				"list", "describe g", "explain g", "history g", "history g --events", "peek g",
				"undo g --to 1s --live", "undo g --release app-v2 --live", "seek g --all-topics --to earliest --live",
				"pause g", "resume g", "throttle g --rate 5", "clone g g2", "delete g",
			} {
				for _, format := range []string{"", " --output json"} {
					_, output := as("support", args+format)
					expectNothingDenied(args+format, output)
				}
			}
			for _, args := range []string{
				"history g --events --output csv", "export", "range g --backlog", "range g --release app-v2",
				"range g --processed --from 1h", "range g --written --from 1h",
			} {
				_, output := as("support", args)
				expectNothingDenied(args, output)
			}

			// A command does not print all that it gets.
			client := cmdtest.Client(t, s.Addr(), loginOf("support"))
			response, err := command.ControlRequest("g", nil, true).RequestWith(t.Context(), client.SeedBrokers()[0])
			if err != nil || response.Resources[0].ErrorCode != 0 {
				t.Fatalf("the group's state is %+v, %v", response, err)
			}
			expectNothingDenied("the group's state", *response.Resources[0].ErrorMessage)
		}

		mustRun("throttle g --rate 1000 --execute")
		mustRun("seek g --topic payroll:0 --topic orders:0 --to 25 --live --execute")
		mustRun("pause g --topic payroll:0 --execute")
		checkAll()

		running.Close()
		if err := kafka.CreateTopic("payroll-archive", 1, nil); err != nil {
			t.Fatal(err)
		}
		mustRun("pause g --topic payroll-archive --execute")
		time.Sleep(time.Minute)
		checkAll()

		// What is hidden must not pass for all that the release has processed.
		for args, want := range map[[2]string]string{
			{"support", "range g --release app-v2"}:                fmt.Sprint(exit.Partial, " 10 records"),
			{"support", "range g --release app-v2 --topic orders"}: fmt.Sprint(exit.OK, " 10 records"),
			{"app", "range g --release app-v2"}:                    fmt.Sprint(exit.OK, " 20 records"),
			{"support", "undo g --release app-v2"}:                 fmt.Sprint(exit.Failed, " --topic"),
			{"support", "undo g --release app-v2 --topic orders"}:  fmt.Sprint(exit.OK, " 10 records"),
		} {
			wantCode, wantText, _ := strings.Cut(want, " ")
			if code, output := as(args[0], args[1]); fmt.Sprint(code) != wantCode || !strings.Contains(output, wantText) {
				t.Errorf("%v has exited with %d, want %s:\n%s", args, code, want, output)
			}
		}
	})
}
