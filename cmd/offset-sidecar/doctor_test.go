package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/checks"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

// runDoctor runs 'doctor' against upstream, using free ports.
func runDoctor(t *testing.T, upstream string, more ...string) (code int, d checks.Diagnosis, text string) {
	t.Helper()
	args := append(ephemeral("run", "--upstream", upstream, "--data-dir", t.TempDir()), more...)
	args[0] = "doctor"
	code, out, stderr := call(t, nil, append(args, "-o", "json")...)
	if err := json.Unmarshal([]byte(out), &d); err != nil {
		t.Fatalf("%d %v %s%s", code, err, out, stderr)
	}
	return code, d, out
}

func TestDoctorIdentifiesNonKafkaServers(t *testing.T) {
	t.Parallel()
	handler := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	plain, secure := httptest.NewServer(handler), httptest.NewTLSServer(handler)
	t.Cleanup(plain.Close)
	t.Cleanup(secure.Close)
	for addr, want := range map[string]string{
		plain.Listener.Addr().String():  "this is an HTTP server",
		secure.Listener.Addr().String(): "the server requires TLS",
		"127.0.0.1:1":                   "connection refused",
		"kafka.invalid:9092":            "host kafka.invalid",
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			expectDoctorFails(t, addr, want)
		})
	}

	memnet.Run(t, "silent", func(t *testing.T) {
		silent, err := memnet.Local(t).Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()
		expectDoctorFails(t, silent.Addr().String(), "accepted the connection, but the request timed out")
	})
}

func expectDoctorFails(t *testing.T, upstream, want string) {
	t.Helper()
	if code, d, text := runDoctor(t, upstream); code != exit.Failed || d.OK || !strings.Contains(text, want) {
		t.Errorf("%s: got exit code %d, want a failure with %q:\n%s", upstream, code, want, text)
	}
}

// A shell in the sidecar's container does not know the sidecar's flags.
func TestDoctorUsesSettingsOfRunningSidecar(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		other, first := run(t, t.TempDir(), kafka.Addrs(), "--cluster", "orders", "--join-token", "secret")
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--cluster", "orders", "--join-token", "secret", "--join", first.Status().Gossip)
		var code int
		var out, stderr string
		wait.For(t, "doctor passes", func() bool {
			code, out, stderr = call(t, nil, "doctor", "--admin", s.Status().Admin)
			return code == 0
		})
		for _, want := range []string{"taken from the running sidecar: --upstream", "--cluster --join ", "reachable: " + first.Status().Gossip} {
			if !strings.Contains(out, want) {
				t.Errorf("no %q: %s%s", want, out, stderr)
			}
		}
		_, out, stderr = call(t, nil, "doctor", "--admin", s.Status().Admin, "--cluster", "billing", "--data-dir", t.TempDir())
		if !strings.Contains(out, "belongs to cluster orders, not billing") || strings.Contains(out, "taken from") {
			t.Errorf("%s%s", out, stderr)
		}
		if log := other.Stderr.String(); strings.Contains(log, "gossip message rejected") {
			t.Errorf("a peer logged doctor's probe as unauthenticated: %s", log)
		}
	})
}

func TestDoctorPassesForDev(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s := start(t, nil, ephemeral("dev")...).Sidecar(t)
		if code, out, stderr := call(t, nil, "doctor", "--admin", s.Status().Admin); code != 0 || !strings.Contains(out, "runs in dev mode") {
			t.Errorf("%d %s%s", code, out, stderr)
		}
	})
}

func TestDoctorPassesForHealthySetup(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		code, d, text := runDoctor(t, kafka.Addrs()[0])
		if code != 0 || !d.OK || strings.Contains(text, `"fail"`) {
			t.Errorf("%d %s", code, text)
		}
		// The running sidecar's ports are not reported as conflicts.
		_, s := run(t, t.TempDir(), kafka.Addrs())
		code, _, text = runDoctor(t, kafka.Addrs()[0], "--admin", s.Status().Admin, "--listen", s.Addr(), "--http", s.Status().HTTP)
		if code != 0 || !strings.Contains(text, "used by the running sidecar: "+s.Addr()) {
			t.Errorf("%d %s", code, text)
		}
		code, _, text = runDoctor(t, kafka.Addrs()[0], "--listen", s.Addr())
		if code != exit.Failed || !strings.Contains(text, "in use by another process") {
			t.Errorf("%d %s", code, text)
		}
	})
}

// Suggested commands can be pasted into a shell.
func TestDoctorQuotesNamesForTheShell(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		cmdtest.Client(t, kafka.Addrs()[0], kgo.ConsumerGroup("two words"), kgo.ConsumeTopics("t"),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())).PollRecords(t.Context(), 1)
		_, d, text := runDoctor(t, kafka.Addrs()[0])
		if !slices.ContainsFunc(d.Findings, func(f checks.Finding) bool {
			return strings.Contains(f.Fix, "'offset-sidecar adopt --upstream "+kafka.Addrs()[0]+" ") &&
				strings.Contains(f.Fix, " --check 'two words''")
		}) {
			t.Error(text)
		}
	})
}

// restrictedKafka returns the doctor's arguments for a broker on which the sidecar's login has only the given ACLs.
// The group "orders.billing" has offsets.
func restrictedKafka(t *testing.T, acls ...kfake.ACL) (kafka *kfake.Cluster, login []string) {
	kafka = cmdtest.FakeKafka(t, kfake.EnableSASL(), kfake.EnableACLs(), kfake.SeedTopics(1, "__consumer_offsets"),
		kfake.Superuser("PLAIN", "admin", "secret"), kfake.User("PLAIN", "app", "secret", acls...))
	admin := cmdtest.Client(t, kafka.ListenAddrs()[0], kgo.SASL(plain.Auth{User: "admin", Pass: "secret"}.AsMechanism()))
	offsets := kadm.Offsets{"t": {0: {Topic: "t", At: 1, LeaderEpoch: -1}}}
	if err := kadm.NewClient(admin).CommitAllOffsets(t.Context(), "orders.billing", offsets); err != nil {
		t.Fatal(err)
	}
	return kafka, []string{"--upstream-config", cmdtest.File(t, "client.properties",
		"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=app\nsasl.password=secret\n")}
}

func TestDoctorFailsForMissingACLs(t *testing.T) {
	allow := func(resource kmsg.ACLResourceType, name string, operations ...kmsg.ACLOperation) (acls []kfake.ACL) {
		pattern := kmsg.ACLResourcePatternTypeLiteral
		if prefix, ok := strings.CutSuffix(name, "*"); ok {
			name, pattern = prefix, kmsg.ACLResourcePatternTypePrefixed
		}
		for _, operation := range operations {
			acls = append(acls, kfake.ACL{Resource: resource, Name: name, Pattern: pattern, Operation: operation, Allow: true})
		}
		return acls
	}
	const (
		group, topic        = kmsg.ACLResourceTypeGroup, kmsg.ACLResourceTypeTopic
		create, read, write = kmsg.ACLOperationCreate, kmsg.ACLOperationRead, kmsg.ACLOperationWrite
	)
	groups := allow(group, "orders*", read)
	lease, elections := allow(group, "__offset_sidecar.shop*", read), allow(topic, "__offset_sidecar.shop*", create, read, write)
	const arbiter = "--namespace default --join 127.0.0.1:1 --bootstrap-arbiter upstream"
	for name, c := range map[string]struct {
		acls       [][]kfake.ACL
		args, want string // the checks that fail, or warn that a pause cannot be saved
	}{
		"documented":          {[][]kfake.ACL{groups, lease, elections}, arbiter, ""},
		"only its groups":     {[][]kfake.ACL{groups}, "", "pauses"},
		"no ACLs":             {nil, "", "groups pauses"},
		"no ACLs needed":      {nil, "--upstream-offsets off", ""},
		"only the lease":      {[][]kfake.ACL{lease, elections}, arbiter, "groups"},
		"only Describe":       {[][]kfake.ACL{allow(group, "orders*", kmsg.ACLOperationDescribe)}, "", "groups pauses"},
		"another group":       {[][]kfake.ACL{groups}, "--group orders.new --group payments", "groups pauses"},
		"a new group":         {[][]kfake.ACL{allow(group, "new", read)}, "--group new", "pauses"},
		"a private group":     {[][]kfake.ACL{groups}, "--group payments --upstream-offsets payments=off", ""},
		"no topic":            {[][]kfake.ACL{groups, lease}, arbiter, "arbiter"},
		"no Create":           {[][]kfake.ACL{groups, lease, allow(topic, "__offset*", read, write)}, arbiter, "arbiter"},
		"no lease":            {[][]kfake.ACL{groups, elections}, arbiter, "lease pauses"},
		"arbiter, unmirrored": {[][]kfake.ACL{elections}, arbiter + " --upstream-offsets off", "lease"},
		"unscoped names": {[][]kfake.ACL{
			groups, allow(group, "__offset_sidecar.shop", read), allow(topic, "__offset_sidecar.shop", create, read, write),
		}, arbiter, "pauses"},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			kafka, login := restrictedKafka(t, slices.Concat(c.acls...)...)
			code, d, text := runDoctor(t, kafka.ListenAddrs()[0],
				slices.Concat(login, strings.Fields("--cluster shop --join-token secret "+c.args))...)
			var failed []string
			for _, f := range d.Findings {
				if f.Result == "fail" || f.Result == "warn" && slices.Contains([]string{"groups", "arbiter", "lease", "pauses"}, f.Check) {
					failed = append(failed, f.Check)
				}
			}
			if strings.Join(failed, " ") != c.want || (code == exit.Failed) != (c.want != "" && c.want != "pauses") {
				t.Errorf("exit code %d, problems in %q, want %q: %s", code, failed, c.want, text)
			}
			if kafka.PartitionInfo("__offset_sidecar.shop.default", 0) != nil || kafka.PartitionInfo("__offset_sidecar.shop", 0) != nil {
				t.Error("doctor created the topic")
			}
		})
	}
}

func TestDoctorShowsWhyBrokerRejectsArbiterTopic(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t)
		kafka.ControlKey(int16(kmsg.CreateTopics), func(req kmsg.Request) (kmsg.Response, error, bool) {
			kafka.KeepControl()
			create, resp := req.(*kmsg.CreateTopicsRequest), req.ResponseKind().(*kmsg.CreateTopicsResponse)
			if !create.ValidateOnly {
				t.Error("doctor tried to create the topic")
			}
			resp.Topics = []kmsg.CreateTopicsResponseTopic{
				{Topic: create.Topics[0].Topic, ErrorCode: kerr.PolicyViolation.Code, ErrorMessage: new("open a ticket")},
			}
			return resp, nil, true
		})
		code, _, text := runDoctor(t, kafka.ListenAddrs()[0], "--join", cmdtest.ClosedAddr, "--bootstrap-arbiter", "upstream")
		if code != exit.Failed || !strings.Contains(text, "open a ticket") {
			t.Errorf("%d %s", code, text)
		}
	})
}
