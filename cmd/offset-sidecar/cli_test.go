package main

import (
	"fmt"
	"net"
	"regexp"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

var program sidecartest.Program = func(p *subcommand.Program, process daemon.Process) {
	p.Version = versionText()
	p.Examples = firstSteps
	p.Subcommands = (&launcher{process}).commands
}

var (
	start       = program.Start
	call        = program.Call
	expectError = program.ExpectError
	run         = program.Run
	awaitOutput = program.AwaitOutput
	ephemeral   = sidecartest.Ephemeral
)

// A sidecar on the developer's machine must neither affect the tests nor be affected by them.
func TestCommandsUnderTestAvoidTheDefaultAddresses(t *testing.T) {
	for command, want := range map[string]string{
		"status":            "--admin must be",
		"wait --timeout 0s": "--http must be",
		"groups export":     "--bootstrap is missing",
	} {
		code, _, stderr := call(t, nil, strings.Fields(command)...)
		if code != exit.Usage || !strings.Contains(stderr, want) {
			t.Errorf("%s: got %d %q, want a usage error with %q", command, code, stderr, want)
		}
	}
}

// The order of precedence is flag, environment, file, default.
func TestConfigPrintShowsEachValueAndItsSource(t *testing.T) {
	file := cmdtest.File(t, "sidecar.yaml", "upstream:\n  - a:9092\n  - b:9092\ncommit-timeout: 7s\nmax-inflight: 3\nlog-level: warn\n")
	code, out, stderr := call(t, []string{"OFFSET_SIDECAR_MAX_INFLIGHT=4", "OFFSET_SIDECAR_LOG_LEVEL=error"},
		"config", "print", "--config", file, "--log-level", "debug")
	if code != 0 {
		t.Fatalf("%d %s", code, stderr)
	}
	for _, want := range []string{
		`(?m)^upstream: a:9092,b:9092 +# ` + regexp.QuoteMeta(file) + `$`,
		`(?m)^commit-timeout: 7s +# ` + regexp.QuoteMeta(file) + `$`,
		`(?m)^max-inflight: 4 +# OFFSET_SIDECAR_MAX_INFLIGHT$`,
		`(?m)^log-level: debug +# --log-level$`,
		`(?m)^listen: 127.0.0.1:19092 +# default$`,
		`(?m)^# data-dir: +# default: /.*offset-sidecar/default$`,
	} {
		if !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("no %s in\n%s", want, out)
		}
	}
	// The output is a valid --config file.
	again := cmdtest.File(t, "again.yaml", out)
	if code, _, stderr := call(t, nil, "config", "print", "--config", again); code != 0 {
		t.Errorf("%d %s\n%s", code, stderr, out)
	}
}

// Flags may appear anywhere among the positional arguments, which keep their order.
func TestFlagsMayAppearBetweenArguments(t *testing.T) {
	for _, args := range []string{"trace orders --admin 127.0.0.1:1 60s", "trace --admin 127.0.0.1:1 orders 60s",
		"trace orders 60s --admin=127.0.0.1:1"} {
		if code, _, stderr := call(t, nil, strings.Fields(args)...); code != exit.Failed ||
			!strings.Contains(stderr, "cannot reach a sidecar at --admin 127.0.0.1:1") {
			t.Errorf("%s: %d %s", args, code, stderr)
		}
	}
	if code, out, stderr := call(t, nil, "groups", "describe", "orders", "--help"); code != 0 || !strings.Contains(out, "USAGE") {
		t.Errorf("%d %s %s", code, out, stderr)
	}
}

func TestConfigFileMayComeFromTheEnvironment(t *testing.T) {
	file := cmdtest.File(t, "s.yaml", "upstream: a:9092\n")
	if code, out, stderr := call(t, []string{"OFFSET_SIDECAR_CONFIG=" + file}, "config", "print"); code != 0 ||
		!strings.Contains(out, "upstream: a:9092") {
		t.Errorf("%d %s%s", code, out, stderr)
	}
}

// peerArgs returns the base arguments of a clustered sidecar, followed by more.
func peerArgs(more ...string) []string {
	return append([]string{"run", "--upstream", "a:1", "--cluster", "c"}, more...)
}

// Each error is one line that names the source and the fix. The exit code is 2 and nothing is changed.
func TestConfigurationErrorsNameSourceAndFix(t *testing.T) {
	for name, c := range map[string]struct {
		args, env []string
		file      string
		want      []string
	}{
		"no upstream":             {args: []string{"run"}, want: []string{"--upstream", "kafka:9092", "OFFSET_SIDECAR_UPSTREAM", "dev"}},
		"no port":                 {args: []string{"run", "--upstream", "kafka"}, want: []string{`--upstream "kafka"`, "HOST:PORT"}},
		"port too high":           {args: []string{"run", "--upstream", "kafka:99999"}, want: []string{"--upstream", "1 to 65535"}},
		"no host":                 {args: []string{"run", "--upstream", ":9092"}, want: []string{"--upstream", "neither a host name nor an IP address"}},
		"a URL":                   {args: []string{"run", "--upstream", "kafka://k:9092"}, want: []string{"--upstream", "without kafka://"}},
		"empty item":              {args: []string{"run", "--upstream", "a:1,,b:2"}, want: []string{"--upstream", "HOST:PORT"}},
		"comma at the end":        {args: []string{"run", "--upstream", "a:1,"}, want: []string{"--upstream", "an extra comma"}},
		"own admin":               {args: []string{"run", "--upstream", "localhost:19091"}, want: []string{"--upstream localhost:19091", "own --admin"}},
		"listener URL":            {args: []string{"run", "--upstream", "a:1", "--listen", "PLAINTEXT://0.0.0.0:9092"}, want: []string{"--listen", "write 0.0.0.0:9092"}},
		"flag without a command":  {args: []string{"--upstream", "a:1"}, want: []string{"offset-sidecar run --upstream"}},
		"environment":             {args: []string{"run"}, env: []string{"OFFSET_SIDECAR_COMMIT_TIMEOUT=5x"}, want: []string{"--commit-timeout", "OFFSET_SIDECAR_COMMIT_TIMEOUT", "500ms"}},
		"mistyped variable":       {args: []string{"run"}, env: []string{"OFFSET_SIDECAR_UPSTREEM=a:1"}, want: []string{"--upstream is missing", "did you mean OFFSET_SIDECAR_UPSTREAM?"}},
		"file key":                {args: []string{"run"}, file: "upstrem: a:1\n", want: []string{"line 1", `unknown key "upstrem": did you mean upstream?`, "config print"}},
		"file value":              {args: []string{"run"}, file: "upstream: a:1\nmax-inflight: 65\n", want: []string{"--max-inflight", "between 1 and 64", "s.yaml"}},
		"file nesting":            {args: []string{"run"}, file: "upstream: {host: a}\n", want: []string{`"upstream"`, "single value"}},
		"file without value":      {args: []string{"run"}, file: "upstream:\n", want: []string{`"upstream"`, "no value"}},
		"file twice":              {args: []string{"run"}, file: "listen: 127.0.0.1:1\nlisten: 127.0.0.1:2\n", want: []string{"--config", "listen", "already defined"}},
		"no file":                 {args: []string{"run", "--config", "/nowhere/s.yaml"}, want: []string{"--config", "/nowhere/s.yaml", "no such file"}},
		"unknown mode":            {args: []string{"run", "--upstream", "a:1", "--upstream-offsets", "off,a=copy"}, want: []string{"--upstream-offsets", `"copy" is not a mode`}},
		"two modes of a pattern":  {args: []string{"run", "--upstream", "a:1", "--upstream-offsets", "x=off,x=mirror"}, want: []string{"--upstream-offsets", `pattern "x" is never used`, `"x" comes before it`}},
		"shadowed pattern":        {args: []string{"run", "--upstream", "a:1", "--upstream-offsets", "te*=off,test-?=mirror"}, want: []string{"--upstream-offsets", `pattern "test-?" is never used`, `"te*" comes before it`}},
		"two modes":               {args: []string{"run", "--upstream", "a:1", "--upstream-offsets", "off,mirror"}, want: []string{"--upstream-offsets", "two modes"}},
		"unknown flag":            {args: []string{"run", "--listn", "a"}, want: []string{"unknown flag --listn: did you mean --listen?", "--help"}},
		"group like a flag":       {args: []string{"groups", "describe", "-orders"}, want: []string{"unknown flag --orders; if this is a group name, put it after the flags and a -- separator"}},
		"dev has no upstream":     {args: []string{"dev", "--upstream", "a:1"}, want: []string{"unknown flag --upstream"}},
		"argument":                {args: []string{"run", "kafka:9092"}, want: []string{`unexpected argument "kafka:9092": did you mean --upstream kafka:9092?`}},
		"unknown command":         {args: []string{"rum"}, want: []string{`unknown command "rum": did you mean 'offset-sidecar run'?`}},
		"subcommand alone":        {args: []string{"describe", "g"}, want: []string{"did you mean 'offset-sidecar groups describe'?"}},
		"Kafka flag name":         {args: []string{"groups", "export", "--bootstrap.servers", "a:1"}, want: []string{"did you mean --bootstrap?"}},
		"command synonym":         {args: []string{"start"}, want: []string{"did you mean 'offset-sidecar run'?"}},
		"upstream synonym":        {args: []string{"run", "--bootstrap-servers", "a:1"}, want: []string{"did you mean --upstream?"}},
		"no similar command":      {args: []string{"frobnicate"}, want: []string{`unknown command "frobnicate" (see`}},
		"config subcommand":       {args: []string{"config", "show"}, want: []string{`unknown command "show"`}},
		"listen without port":     {args: []string{"run", "--upstream", "a:1", "--listen", "127.0.0.1"}, want: []string{"--listen", "ADDR:PORT"}},
		"listen on a name":        {args: []string{"run", "--upstream", "a:1", "--listen", "myhost:1"}, want: []string{"--listen", "not an IP address"}},
		"wildcard listen":         {args: []string{"run", "--upstream", "a:1", "--listen", "0.0.0.0:1"}, want: []string{"--listen 0.0.0.0:1", "--advertise-clients"}},
		"wildcard admin":          {args: []string{"run", "--upstream", "a:1", "--admin", "0.0.0.0:1"}, want: []string{"--admin 0.0.0.0:1", "loopback"}},
		"advertised port":         {args: []string{"run", "--upstream", "a:1", "--advertise-clients", "h:1"}, want: []string{"--advertise-clients", "without a port"}},
		"same port twice":         {args: []string{"run", "--upstream", "a:1", "--http", "127.0.0.1:19092"}, want: []string{"--listen", "--http", "same port"}},
		"self loop":               {args: []string{"run", "--upstream", "localhost:19092"}, want: []string{"--upstream localhost:19092", "points to this sidecar", "--listen"}},
		"cluster name":            {args: []string{"run", "--upstream", "a:1", "--cluster", "a/../b"}, want: []string{"--cluster", "characters"}},
		"fsync":                   {args: []string{"run", "--upstream", "a:1", "--fsync", "sometimes"}, want: []string{"--fsync", "always, never"}},
		"size":                    {args: []string{"run", "--upstream", "a:1", "--max-frame", "2GiB"}, want: []string{"--max-frame", "between"}},
		"negative":                {args: []string{"run", "--upstream", "a:1", "--commit-timeout", "-5s"}, want: []string{"--commit-timeout", "between"}},
		"session bounds crossed":  {args: []string{"run", "--upstream", "a:1", "--group-min-session-timeout", "1h"}, want: []string{"--group-min-session-timeout", "--group-max-session-timeout"}},
		"join without a cluster":  {args: []string{"run", "--upstream", "a:1", "--join", "127.0.0.1:1"}, want: []string{"--join", "--cluster NAME", `"default"`}},
		"join a remote address":   {args: peerArgs("--join", "192.0.2.1:7946"), want: []string{"--join 192.0.2.1:7946", "--gossip 127.0.0.1:7946", "--gossip 10.0.0.5:7946", "--peer", "POD_IP"}},
		"join a remote name":      {args: peerArgs("--join", "nowhere.invalid"), want: []string{"--join nowhere.invalid:7946", "loopback"}},
		"peer port on loopback":   {args: peerArgs("--join", "192.0.2.1", "--gossip", "192.0.2.2:1", "--insecure-peers"), want: []string{"--join 192.0.2.1:7946", "--peer 127.0.0.1:7947"}},
		"advertised loopback":     {args: peerArgs("--join", "192.0.2.1", "--gossip", "0.0.0.0:1", "--peer", "0.0.0.0:2", "--advertise", "localhost", "--insecure-peers"), want: []string{"--advertise localhost is on loopback"}},
		"open gossip":             {args: peerArgs("--gossip", "192.0.2.1:1"), want: []string{"--gossip 192.0.2.1:1", "--peer-cert", "--join-token", "--insecure-peers"}},
		"open peer port":          {args: peerArgs("--peer", "0.0.0.0:1"), want: []string{"--peer 0.0.0.0:1", "--peer-ca", "--join-token-file", "--insecure-peers"}},
		"gossip keys alone":       {args: peerArgs("--peer", "0.0.0.0:1", "--gossip-key-file", cmdtest.File(t, "k", "AAAAAAAAAAAAAAAAAAAAAA==\n")), want: []string{"--peer 0.0.0.0:1", "--insecure-peers"}},
		"mTLS, open gossip":       {args: peerArgs("--gossip", "192.0.2.1:1", "--peer", "192.0.2.1:2", "--peer-cert", "c.pem", "--peer-key", "k.pem", "--peer-ca", "ca.pem"), want: []string{"--gossip 192.0.2.1:1", "--gossip-key-file", "--insecure-peers"}},
		"half of mTLS":            {args: peerArgs("--peer-cert", "c.pem", "--peer-ca", "ca.pem"), want: []string{"--peer-key is missing"}},
		"pod without security":    {args: peerArgs("--join", "192.0.2.1"), env: []string{"POD_IP=192.0.2.7"}, want: []string{"--gossip 192.0.2.7:7946", "--join-token"}},
		"two bootstrap modes":     {args: peerArgs("--join", "127.0.0.1", "--bootstrap-expect", "3", "--bootstrap-arbiter", "upstream"), want: []string{"--bootstrap-expect", "--bootstrap-arbiter", "mutually exclusive"}},
		"auto-recover, no join":   {args: peerArgs("--auto-recover"), want: []string{"--auto-recover needs --join"}},
		"auto-recover, mode off":  {args: peerArgs("--auto-recover", "--join", "127.0.0.1", "--upstream-offsets", "off"), want: []string{"--auto-recover needs --upstream-offsets"}},
		"expect without join":     {args: peerArgs("--bootstrap-expect", "3"), want: []string{"--bootstrap-expect 3 needs --join"}},
		"arbiter":                 {args: peerArgs("--bootstrap-arbiter", "me"), want: []string{"--bootstrap-arbiter", "upstream"}},
		"role":                    {args: peerArgs("--role", "voter"), want: []string{"--role", "auto, client, anchor"}},
		"client without join":     {args: peerArgs("--role", "client"), want: []string{"--role client needs --join"}},
		"client with a disk":      {args: peerArgs("--role", "client", "--join", "127.0.0.1", "--data-dir", "d"), want: []string{"--role client", "--data-dir d", "mutually exclusive"}},
		"client that bootstraps":  {args: peerArgs("--role", "client", "--join", "127.0.0.1", "--bootstrap-expect", "3"), want: []string{"--role client", "--bootstrap-expect"}},
		"voters":                  {args: peerArgs("--max-voters", "4"), want: []string{"--max-voters", "3, 5"}},
		"acks":                    {args: peerArgs("--commit-acks", "1"), want: []string{"--commit-acks", "all, quorum"}},
		"join a port":             {args: peerArgs("--join", "a:b"), want: []string{`--join "a:b"`, "1 to 65535"}},
		"two tokens":              {args: peerArgs("--join-token", "x", "--join-token-file", "y"), want: []string{"--join-token", "mutually exclusive"}},
		"no token file":           {args: peerArgs("--join-token-file", "/nowhere/t"), want: []string{"--join-token-file", "/nowhere/t"}},
		"empty token file":        {args: peerArgs("--join-token-file", cmdtest.File(t, "t", " \n")), want: []string{"--join-token-file", "is empty"}},
		"bad gossip key":          {args: peerArgs("--gossip-key-file", cmdtest.File(t, "k", "AAAA\n")), want: []string{"--gossip-key-file", "line 1", "base64"}},
		"no gossip key":           {args: peerArgs("--gossip-key-file", cmdtest.File(t, "k", "\n")), want: []string{"--gossip-key-file", "no key"}},
		"long zone":               {args: peerArgs("--zone", strings.Repeat("z", 64)), want: []string{"--zone", "63 bytes"}},
		"gossip on the peer port": {args: peerArgs("--gossip", "127.0.0.1:7947"), want: []string{"--gossip", "--peer", "same port"}},
		"dev has no peers":        {args: []string{"dev", "--join", "a:1"}, want: []string{"unknown flag --join"}},
		"NUL in cluster name":     {args: []string{"config", "print", "--upstream", "a:1", "--data-dir", "", "--cluster", "\x00"}, want: []string{"--cluster"}},
	} {
		t.Run(name, func(t *testing.T) {
			args := c.args
			if c.file != "" {
				args = append(args, "--config", cmdtest.File(t, "s.yaml", c.file))
			}
			code, _, stderr := call(t, c.env, args...)
			if code != exit.Usage || strings.Count(strings.TrimSpace(stderr), "\n") != 0 {
				t.Errorf("exit code %d\n%s", code, stderr)
			}
			for _, want := range c.want {
				if !strings.Contains(stderr, want) {
					t.Errorf("no %q in: %s", want, stderr)
				}
			}
		})
	}
}

func TestHelpAndVersionGoToStdout(t *testing.T) {
	if code, out, _ := call(t, nil, "version"); code != 0 || !strings.HasPrefix(out, "offset-sidecar ") {
		t.Errorf("version: %d %q", code, out)
	}
	for _, args := range [][]string{{"--help"}, {}, {"config"}} {
		if code, out, stderr := call(t, nil, args...); code != 0 || !strings.Contains(out, "USAGE") || stderr != "" {
			t.Errorf("%v: %d %q %q", args, code, out, stderr)
		}
	}
	_, out, _ := call(t, nil, "run", "--help")
	for i := range settings.All {
		if !strings.Contains(out, "--"+settings.All[i].Name+" ") {
			t.Errorf("run --help does not show --%s", settings.All[i].Name)
		}
	}
}

// YAML files, Docker env files and people spell "off" and "false" in different ways.
func TestOffAcceptsCommonSpellings(t *testing.T) {
	for _, off := range []string{"off", "false", "no", "Off", `"off"`, "'false'"} {
		env := []string{"OFFSET_SIDECAR_UPSTREAM=a:1", "OFFSET_SIDECAR_HTTP=" + off,
			"OFFSET_SIDECAR_UPSTREAM_OFFSETS=" + off, "OFFSET_SIDECAR_STRICT_READY=" + off}
		file := cmdtest.File(t, "s.yaml", fmt.Sprintf("upstream: a:1\nhttp: %[1]s\nupstream-offsets: %[1]s\nstrict-ready: %[1]s\n", off))
		for _, sources := range []struct{ env, args []string }{{env, nil}, {nil, []string{"--config", file}}} {
			if code, _, stderr := call(t, sources.env, append([]string{"config", "print"}, sources.args...)...); code != exit.OK {
				t.Errorf("%s %v: %s", off, sources.args, stderr)
			}
		}
	}
}

func TestHelpWorksInEveryPosition(t *testing.T) {
	for args, want := range map[string]string{
		"help": "COMMANDS", "help run": "offset-sidecar run", "run --help": "offset-sidecar run", "help groups": "offset-sidecar groups", "groups help": "offset-sidecar groups",
		"help groups seek": "offset-sidecar groups seek", "groups help seek": "offset-sidecar groups seek", "config help print": "offset-sidecar config print",
		"groups seek --help orders": "offset-sidecar groups seek",
	} {
		if code, out, stderr := call(t, nil, strings.Fields(args)...); code != exit.OK ||
			!strings.HasPrefix(out, "NAME:\n   offset-sidecar") ||
			!strings.Contains(out, want+" ") && !strings.Contains(out, want+":") {
			t.Errorf("%s: %d %s%s", args, code, out, stderr)
		}
	}
	expectError(t, nil, exit.Usage, "did you mean 'offset-sidecar run'?", "help", "rum")
}

// Common flags come first, and the rest follow under headings.
func TestHelpListsCommonFlagsFirst(t *testing.T) {
	_, out, _ := call(t, nil, "run", "--help")
	first, rest, _ := strings.Cut(out, "\n\n   "+settings.Sections[0].Title+"\n")
	for i := range settings.All {
		in := map[bool]string{true: first, false: "\n" + rest}[settings.All[i].Common]
		if !strings.Contains(in, "\n   --"+settings.All[i].Name+" ") {
			t.Errorf("--%s is in the wrong section of\n%s", settings.All[i].Name, out)
		}
	}
	if _, out, _ = call(t, nil, "status", "--help"); !strings.Contains(out, "admin address of the sidecar to query") {
		t.Errorf("status --help does not describe --admin\n%s", out)
	}
}

func TestPortInUseNamesFlagAndFix(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	for _, flag := range []string{"--listen", "--http", "--admin", "--gossip", "--peer"} {
		args := ephemeral("run", "--upstream", "127.0.0.1:1", "--data-dir", t.TempDir())
		for i, a := range args {
			if a == flag {
				args[i+1] = taken.Addr().String()
			}
		}
		code, _, stderr := call(t, nil, args...)
		last := stderr[strings.LastIndex(strings.TrimSpace(stderr), "\n")+1:]
		if code != exit.Failed || !strings.Contains(last, flag+" "+taken.Addr().String()) || !strings.Contains(last, "in use by another process") {
			t.Errorf("%s: %d %s", flag, code, stderr)
		}
	}
}
