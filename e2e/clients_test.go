//go:build e2e

package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// client is a Kafka client library, run through its driver. See doc.go for the drivers' line protocol.
type client struct {
	name      string
	mode      string
	env       []string // extra environment for consumers
	command   func(t *testing.T, subcommand string, args ...string) *exec.Cmd
	translate func(string) string      // converts an output line to the line protocol; nil if not needed
	leave     func(*lab.Process) error // asks a consumer to leave; nil means by a line on stdin
}

// allClients returns the client libraries under test, by name.
func allClients() map[string]client {
	all := map[string]client{}
	for _, c := range []client{
		{name: "franz-go", mode: "eager", command: franzDriver},
		{name: "franz-go-cooperative", mode: "cooperative", command: franzDriver},
		{name: "sarama", mode: "eager", command: saramaDriver},
		{name: "sarama-1.38", mode: "eager", command: oldSaramaDriver},
		{name: "java", mode: "eager", command: javaDriver},
		{name: "java-cooperative", mode: "cooperative", command: javaDriver},
		{name: "kafka-python", mode: "eager", command: pythonDriver},
		{name: "kafka-python-2.0", mode: "eager", command: oldPythonDriver},
		{name: "kafkajs", mode: "eager", command: jsDriver},
		{name: "kcat", mode: "eager", command: kcatDriver, translate: kcatLine,
			leave: func(p *lab.Process) error { return p.Signal(syscall.SIGTERM) }},
	} {
		all[c.name] = c
	}
	return all
}

// labPaths locates the source tree and the installed tools.
func labPaths(t *testing.T) lab.Paths {
	t.Helper()
	p, err := lab.Setup()
	check(t, err)
	return p
}

// install installs one of the optional parts that e2e/setup lists.
func install(t *testing.T, part string) {
	t.Helper()
	_, err := lab.Install(part)
	check(t, err)
}

// builtDrivers builds the two Go drivers and the chat-room example once, and returns their directory.
var builtDrivers = sync.OnceValues(func() (string, error) {
	bin, err := lab.TempDir("drivers")
	if err != nil {
		return "", err
	}
	p, err := lab.Setup()
	if err != nil {
		return "", err
	}
	cmd := exec.Command("go", "build", "-o", bin+"/", "./e2e/clients/franz", "./e2e/clients/sarama",
		"./examples/chat-room/go")
	cmd.Dir = p.Root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building the drivers: %w\n%s", err, out)
	}
	return bin, nil
})

func goDriver(t *testing.T, name, subcommand string, args []string) *exec.Cmd {
	t.Helper()
	bin, err := builtDrivers()
	check(t, err)
	return exec.Command(filepath.Join(bin, name), append([]string{subcommand}, args...)...)
}

func franzDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return goDriver(t, "franz", subcommand, args)
}

func saramaDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return goDriver(t, "sarama", subcommand, args)
}

func oldSaramaDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return exec.Command(filepath.Join(labPaths(t).Cache, "sarama-1.38/sarama"), append([]string{subcommand}, args...)...)
}

func javaDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return exec.Command("java", append(labPaths(t).Java(lab.Newest, "96m", "Driver", subcommand), args...)...)
}

func javaWorker(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return exec.Command("java", append(labPaths(t).Java(lab.Newest, "96m", "Worker", subcommand), args...)...)
}

func kafkaGoDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return exec.Command(filepath.Join(labPaths(t).Cache, "kafka-go/kafka-go"), append([]string{subcommand}, args...)...)
}

func pythonDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	p := labPaths(t)
	return exec.Command(filepath.Join(p.Cache, "python/bin/python"),
		append([]string{filepath.Join(p.Root, "e2e/clients/python/driver.py"), subcommand}, args...)...)
}

func oldPythonDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	cmd := pythonDriver(t, subcommand, args...)
	cmd.Env = append(cmd.Environ(), "PYTHONPATH="+filepath.Join(labPaths(t).Cache, "python-2.0"))
	return cmd
}

func jsDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	p := labPaths(t)
	cmd := exec.Command("node", append([]string{filepath.Join(p.Root, "e2e/clients/js/driver.js"), subcommand}, args...)...)
	cmd.Env = append(cmd.Environ(), "E2E_JS="+filepath.Join(p.Cache, "js"))
	return cmd
}

// kcatDriver uses kcat as a driver. kcat has no synchronous commit, so tests wait for its auto-commit (every 5s) by
// polling the group's offsets.
func kcatDriver(_ *testing.T, subcommand string, args ...string) *exec.Cmd {
	if subcommand == "produce" {
		script := `seq "$3" $(($4 - 1)) | sed 's/.*/k&:v&/' | kcat -P -b "$1" -t "$2" -K: && echo "produced $(($4 - $3))"`
		return exec.Command("sh", append([]string{"-c", script, "kcat"}, args...)...)
	}
	return exec.Command("kcat", "-b", args[0], "-G", args[2], "-u", "-E", "-f", `got %p %o %k\n`,
		"-X", "auto.offset.reset=earliest", "-X", "session.timeout.ms=6000", "-X", "heartbeat.interval.ms=500",
		"-X", "topic.metadata.refresh.interval.ms=5000", "-X", "reconnect.backoff.max.ms=1000", args[1])
}

var kcatPartition = regexp.MustCompile(`\[(\d+)\]`)

// kcatLine converts kcat's "% Group g rebalanced (memberid m): assigned: t [0], t [1]", and the matching "revoked"
// line, to the line protocol.
func kcatLine(line string) string {
	_, list, assigned := strings.Cut(line, "): assigned:")
	if !assigned {
		if strings.Contains(line, "): revoked:") {
			return "assigned"
		}
		return line
	}
	var ps []string
	for _, m := range kcatPartition.FindAllStringSubmatch(list, -1) {
		ps = append(ps, m[1])
	}
	slices.Sort(ps)
	return strings.TrimSpace("assigned " + strings.Join(ps, ","))
}

// member is a running consumer.
type member struct {
	*lab.Process
	client client
}

// consume starts a consumer of the topic in the group.
func (c client) consume(t *testing.T, addr, topic, group string) *member {
	t.Helper()
	cmd := c.command(t, "consume", addr, topic, group, c.mode)
	cmd.Env = append(cmd.Environ(), c.env...)
	p, err := lab.StartCommand(c.name, cmd)
	check(t, err)
	return &member{Process: p, client: c}
}

// produce writes the keys k<from> to k<to-1> with this client library.
func (c client) produce(t *testing.T, addr, topic string, from, to int) {
	t.Helper()
	p, err := lab.StartCommand(c.name+" producer", c.command(t, "produce", addr, topic, strconv.Itoa(from), strconv.Itoa(to)))
	check(t, err)
	code, err := p.Wait()
	check(t, err)
	if want := fmt.Sprintf("produced %d", to-from); code != 0 || !slices.Contains(p.Lines(), want) {
		t.Fatalf("producer exited with status %d, want 0 and the line %q:\n%s", code, want, p.Tail(30))
	}
}

// protocolLines returns the output so far, converted to the line protocol.
func (m *member) protocolLines() []string {
	lines := m.Lines()
	if m.client.translate != nil {
		for i := range lines {
			lines[i] = m.client.translate(lines[i])
		}
	}
	return lines
}

// assignment returns the member's current partitions, or nil before its first assignment.
func (m *member) assignment() []string {
	for _, line := range slices.Backward(m.protocolLines()) {
		if line == "assigned" {
			return []string{}
		}
		if ps, ok := strings.CutPrefix(line, "assigned "); ok {
			return strings.Split(ps, ",")
		}
	}
	return nil
}

// position identifies a record in a topic.
type position struct {
	partition int
	offset    int64
}

// received returns the records that the member has printed, in order.
func (m *member) received() []position {
	var all []position
	for _, line := range m.protocolLines() {
		var p position
		var key string
		if n, _ := fmt.Sscanf(line, "got %d %d %s", &p.partition, &p.offset, &key); n == 3 {
			all = append(all, p)
		}
	}
	return all
}

// leave makes the member leave its group cleanly and waits for it to exit.
func (m *member) leave(t *testing.T) {
	t.Helper()
	if m.client.leave != nil {
		check(t, m.client.leave(m.Process))
	} else {
		check(t, m.WriteLine("leave"))
	}
	code, err := m.Wait()
	check(t, err)
	if code != 0 {
		t.Fatalf("member exited with status %d after being asked to leave:\n%s", code, m.Tail(30))
	}
}
