package backfill

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/worker"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"
)

// TestMain lets the test binary play a worker, which the launcher starts by running itself, and an application.
func TestMain(m *testing.M) {
	switch {
	case slices.Contains(os.Args, "worker"):
		os.Exit(program(os.Stdout, os.Environ()).Run(os.Args))
	case slices.Contains(os.Args, "application"):
		fmt.Println(consume())
		os.Exit(1)
	}
	m.Run()
}

// consume reads until SIGTERM, on which it exits with the status in EXIT_AT_SIGTERM, if that is set.
func consume() error {
	if status, err := strconv.Atoi(os.Getenv("EXIT_AT_SIGTERM")); err == nil {
		terminated, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
		context.AfterFunc(terminated, func() { os.Exit(status) })
	}

	topics := append(strings.Fields(os.Getenv("MORE_TOPICS")), "orders")
	client, err := kgo.NewClient(kgo.SeedBrokers(os.Getenv("KAFKA_BOOTSTRAP_SERVERS")),
		kgo.ConsumerGroup("billing"), kgo.ConsumeTopics(topics...), kgo.HeartbeatInterval(100*time.Millisecond))
	for err == nil {
		for _, r := range client.PollFetches(context.Background()).Records() {
			fmt.Printf("got %d\n", r.Offset)
		}
		err = client.CommitUncommittedOffsets(context.Background())
	}
	return err
}

// lookup keeps a launcher from asking a sidecar that this machine may have on the default ports.
func lookup(name string) (string, bool) {
	if value, isSet := os.LookupEnv(name); isSet {
		return value, true
	}
	value, isSet := map[string]string{"OFFSET_SIDECAR_LISTEN": "127.0.0.1:0", "OFFSET_SIDECAR_ADMIN": "off"}[name]
	return value, isSet
}

func program(out io.Writer, env []string) *subcommand.Program {
	open := func(config *settings.Config, _ io.Writer) (worker.Sidecar, error) {
		return daemon.Open(config, slog.New(slog.DiscardHandler))
	}
	return &subcommand.Program{
		Subcommands: func(p *subcommand.Program) []*cli.Command {
			return []*cli.Command{Command(p), worker.Command(p, open)}
		},
		Stdout:  out,
		Stderr:  out,
		Lookup:  lookup,
		Environ: func() []string { return env },
	}
}

// expectRun runs 'backfill' in an environment that was meant for one of production's sidecars.
func expectRun(t *testing.T, args []string, wantCode int, wants ...string) string {
	t.Helper()
	var out syncbuf.Buffer
	env := []string{
		"OFFSET_SIDECAR_UPSTREAM_OFFSETS=passthrough", "OFFSET_SIDECAR_DATA_DIR=/dev/null", "OFFSET_SIDECAR_JOIN_TOKEN=hunter2",
	}
	code := program(&out, env).Run(append([]string{"offset-sidecar", "backfill"}, args...))

	isMissing := func(want string) bool { return !strings.Contains(out.String(), want) }
	if code != wantCode || slices.ContainsFunc(wants, isMissing) {
		t.Fatalf("%q: exit code %d, want %d and %q:\n%s", args, code, wantCode, wants, out.String())
	}
	return out.String()
}

// startKafka returns a broker whose topic orders has the offsets 2 to 19.
func startKafka(t *testing.T) (addr string, admin *kadm.Client) {
	addr = cmdtest.Kafka(t, "", 1<<20).Addrs()[0]
	admin = kadm.NewClient(cmdtest.Client(t, addr))
	if _, err := admin.CreateTopic(t.Context(), 1, 1, map[string]*string{"retention.ms": new("19800000")}, "orders"); err != nil {
		t.Fatal(err)
	}
	cmdtest.Produce(t, addr, "orders", 0, 20)

	var upTo kadm.Offsets
	upTo.AddOffset("orders", 0, 2, -1)
	if _, err := admin.DeleteRecords(t.Context(), upTo); err != nil {
		t.Fatal(err)
	}
	return addr, admin
}

func writeRange(t *testing.T, r rangefile.Range) string {
	return cmdtest.File(t, "gap.json", string(rangefile.File{Group: "billing", Ranges: rangefile.Ranges{r}}.Encode()))
}

func TestBackfillProcessesTheFileOnceAndTouchesNoGroup(t *testing.T) {
	addr, admin := startKafka(t)
	path := writeRange(t, rangefile.Range{Topic: "orders", Start: 5, Stop: 15})
	flags := []string{path, "--upstream", addr, "--workers", "2", "--final-wait", "0s", "--force"}
	application := []string{"--", os.Args[0], "application"}
	expectRun(t, slices.Concat(flags, application), 0,
		"10 offsets in 2 parts", "has 5 hours left", "Order is given up", "add --execute")

	execute := slices.Concat(flags, []string{"--execute"}, application)
	out := expectRun(t, execute, 0, "Done: 10 offsets", "Done does not cover")
	for offset := range 20 {
		if got, want := strings.Contains(out, fmt.Sprintf("got %d\n", offset)), offset >= 5 && offset < 15; got != want {
			t.Errorf("offset %d processed: %v, want %v", offset, got, want)
		}
	}
	if groups, err := admin.ListGroups(t.Context()); err != nil || len(groups) > 0 {
		t.Errorf("Kafka has the groups %v (%v), want none", groups, err)
	}
	expectRun(t, execute, 0, "no records left", "delete "+path+".done")
}

func TestApplicationThatExitsWithZeroIsNoSuccess(t *testing.T) {
	addr, _ := startKafka(t)
	path := writeRange(t, rangefile.Range{Topic: "orders", Start: 5, Stop: 15})
	expectRun(t, []string{path, "--upstream", addr, "--retries", "0", "--force", "--execute", "--", "/bin/sh", "-c", ":"},
		1, "before it joined group billing", "Not done")
}

func TestFileThatDoesNotMatchTheClusterIsRefused(t *testing.T) {
	addr, _ := startKafka(t)
	for want, r := range map[string]rangefile.Range{
		`set "start" to 2`:         {Topic: "orders", Stop: 10},
		"remove them":              {Topic: "orders", Stop: 2},
		`set "stop" to at most 20`: {Topic: "orders", Start: 5, Stop: 21},
		"no partition 1":           {Topic: "orders", Partition: 1, Stop: 1},
		"was recreated":            {Topic: "orders", TopicID: rangefile.TopicID{1}, Start: 5, Stop: 6},
		"does not exist":           {Topic: "order", Stop: 1},
	} {
		expectRun(t, []string{writeRange(t, r), "--upstream", addr}, 1, want)
	}
}

func TestBadCommandLines(t *testing.T) {
	addr, _ := startKafka(t)
	path := writeRange(t, rangefile.Range{Topic: "orders", Start: 5, Stop: 6})
	for want, args := range map[string][]string{
		"FILE is missing":               {"--", "sh"},
		"no such file":                  {path + "x"},
		"command after --":              {path, "./app"},
		"command is missing":            {path, "--execute"},
		`cannot start command "./app"`:  {path, "--", "./app"},
		"--workers 0":                   {path, "--workers", "0"},
		"--rate must not be negative":   {path, "--rate", "-1"},
		"not a list of finished ranges": {path, "--done-file", path},
		"--group needs --by-key":        {"--group", "billing"},
		"replaces FILE":                 {path, "--group", "billing", "--by-key"},
		"--group or a range FILE":       {"--by-key"},
		"--topic needs --group":         {path, "--topic", "orders"},
		"--assume-paused needs":         {path, "--assume-paused"},
		"--first must be at least 1":    {path, "--first", "0"},
		"TOPIC:PARTITION:OFFSET":        {path, "--leave-out", "orders:17"},
	} {
		expectRun(t, append([]string{"--upstream", addr}, args...), 2, want)
	}
}

func TestListenerOnTheUsualAddressIsRefused(t *testing.T) {
	addr, _ := startKafka(t)
	if refuseListener(hostnet.Host{}, addr) == nil || refuseListener(hostnet.Host{}, "127.0.0.1:0") != nil {
		t.Error("want an error only for the address that is in use")
	}
}

func TestLedgerCountsOnlyForItsGroupNoteAndTopicID(t *testing.T) {
	l := &ledger{path: filepath.Join(t.TempDir(), "done"), group: "billing", note: rangefile.DoneNote + "first"}
	old := rangefile.Ranges{{Topic: "orders", TopicID: rangefile.TopicID{1}, Stop: 10}}
	recreated := rangefile.Ranges{{Topic: "orders", TopicID: rangefile.TopicID{2}, Stop: 5}}
	if err := errors.Join(l.add(old), l.add(recreated)); err != nil {
		t.Fatal(err)
	}
	for _, want := range []rangefile.File{
		{Group: "billing", Note: "first", Ranges: recreated},
		{Group: "billing", Note: "second"},
		{Group: "audit", Note: "first"},
	} {
		if got, err := readLedger(l.path, want); err != nil || !slices.Equal(got.done, want.Ranges) {
			t.Errorf("got %v (%v), want %v", got, err, want)
		}
	}
}

func TestOutputOfWorkersIsMergedByLine(t *testing.T) {
	var merged output
	var out bytes.Buffer
	first, flush := merged.share(&out, 0)
	second, _ := merged.share(&out, 1)
	fmt.Fprint(first, "one\ntw")
	fmt.Fprint(second, "other\n")
	fmt.Fprint(first, "o\nthree")
	flush()
	if want := "[worker 0] one\n[worker 1] other\n[worker 0] two\n[worker 0] three\n"; out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}

func TestCopiesGetNoJoinToken(t *testing.T) {
	addr, _ := startKafka(t)
	path := writeRange(t, rangefile.Range{Topic: "orders", Start: 5, Stop: 15})
	const script = `echo "copy $OFFSET_SIDECAR_WORKER has the token [$OFFSET_SIDECAR_JOIN_TOKEN]"; exec "$0" application`
	expectRun(t, scriptArgs(path, addr, script), 0, "copy 0 has the token []")
}

func TestPlanNamesTheSecretsThatCopiesDoNotGet(t *testing.T) {
	addr, _ := startKafka(t)
	t.Setenv("KAFKA_PASSWORD", "hunter2")
	login := cmdtest.File(t, "client.properties", "sasl.password=${env:KAFKA_PASSWORD}\nconfig.providers=env\n"+
		"config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\nsecurity.protocol=PLAINTEXT\n")
	args := []string{writeRanges(t, orders(5, 15)), "--upstream", addr, "--upstream-config", login}
	cmdtest.AssertLacks(t, expectRun(t, args, 0, "The copies do not get KAFKA_PASSWORD"), "hunter2")
}
