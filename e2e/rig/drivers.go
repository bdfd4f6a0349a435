package rig

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// Client is a Kafka client library, run through its driver. See e2e/doc.go for the drivers' line protocol.
type Client struct {
	Name      string
	Mode      string
	Env       []string // extra environment for consumers
	Command   func(t *testing.T, subcommand string, args ...string) *exec.Cmd
	translate func(string) string      // converts an output line to the line protocol; nil if not needed
	leave     func(*lab.Process) error // asks a consumer to leave; nil means by a line on stdin
}

// AllClients returns the client libraries under test, by name.
func AllClients() map[string]Client {
	all := map[string]Client{}
	for _, c := range []Client{
		{Name: "franz-go", Mode: "eager", Command: franzDriver},
		{Name: "franz-go-cooperative", Mode: "cooperative", Command: franzDriver},
		{Name: "sarama", Mode: "eager", Command: saramaDriver},
		{Name: "sarama-1.38", Mode: "eager", Command: oldSaramaDriver},
		{Name: "java", Mode: "eager", Command: JavaDriver},
		{Name: "java-cooperative", Mode: "cooperative", Command: JavaDriver},
		{Name: "kafka-python", Mode: "eager", Command: pythonDriver},
		{Name: "kafka-python-2.0", Mode: "eager", Command: oldPythonDriver},
		{Name: "kafkajs", Mode: "eager", Command: jsDriver},
		{Name: "kcat", Mode: "eager", Command: KcatDriver, translate: kcatLine,
			leave: func(p *lab.Process) error { return p.Signal(syscall.SIGTERM) }},
	} {
		all[c.Name] = c
	}
	return all
}

func goDriver(t *testing.T, name, subcommand string, args []string) *exec.Cmd {
	t.Helper()
	bin, err := lab.Build("./e2e/clients/" + name)
	Check(t, err)
	return exec.Command(bin, append([]string{subcommand}, args...)...)
}

func franzDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return goDriver(t, "franz", subcommand, args)
}

func saramaDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return goDriver(t, "sarama", subcommand, args)
}

func oldSaramaDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return exec.Command(filepath.Join(Paths(t).Cache, "sarama-1.38/sarama"), append([]string{subcommand}, args...)...)
}

// JavaDriver returns a command that runs the Java client's driver.
func JavaDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return exec.Command("java", append(Paths(t).Java(lab.Newest, "96m", "Driver", subcommand), args...)...)
}

// JavaWorker is like JavaDriver for the subcommand "work".
func JavaWorker(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return exec.Command("java", append(Paths(t).Java(lab.Newest, "96m", "Worker", subcommand), args...)...)
}

func kafkaGoDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return exec.Command(filepath.Join(Paths(t).Cache, "kafka-go/kafka-go"), append([]string{subcommand}, args...)...)
}

func pythonDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	p := Paths(t)
	return exec.Command(filepath.Join(p.Cache, "python/bin/python"),
		append([]string{filepath.Join(p.Root, "e2e/clients/python/driver.py"), subcommand}, args...)...)
}

func oldPythonDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	cmd := pythonDriver(t, subcommand, args...)
	cmd.Env = append(cmd.Environ(), "PYTHONPATH="+filepath.Join(Paths(t).Cache, "python-2.0"))
	return cmd
}

func jsDriver(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	p := Paths(t)
	cmd := exec.Command("node", append([]string{filepath.Join(p.Root, "e2e/clients/js/driver.js"), subcommand}, args...)...)
	cmd.Env = append(cmd.Environ(), "E2E_JS="+filepath.Join(p.Cache, "js"))
	return cmd
}

// KcatDriver uses kcat as a driver. kcat has no synchronous commit, so tests wait for its auto-commit (every 5s) by
// polling the group's offsets.
func KcatDriver(_ *testing.T, subcommand string, args ...string) *exec.Cmd {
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

// produceKeys writes the keys k<from> to k<to-1> with this client library.
func (c Client) produceKeys(t *testing.T, addr, topic string, from, to int) {
	t.Helper()
	p, err := lab.StartCommand(c.Name+" producer",
		c.Command(t, "produce", addr, topic, strconv.Itoa(from), strconv.Itoa(to)))
	Check(t, err)
	code, err := p.Wait()
	Check(t, err)
	if want := fmt.Sprintf("produced %d", to-from); code != 0 || !slices.Contains(p.Lines(), want) {
		t.Fatalf("producer exited with status %d, want 0 and the line %q:\n%s", code, want, p.Tail(30))
	}
}

// Copiers returns the client libraries that can commit offsets in transactions, by name.
func Copiers() map[string]Client {
	all := map[string]Client{
		"librdkafka": {Name: "librdkafka", Command: PythonScript("librdkafka.py")},
		"aiokafka":   {Name: "aiokafka", Command: PythonScript("aio.py")},
		"quix":       {Name: "quix", Command: pythonProgram("quix", "quix.py")},
		"spring":     {Name: "spring", Command: javaProgram("spring", "SpringCopier")},
		"java-2.4": {Name: "java-2.4", Command: func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
			old := filepath.Join(Paths(t).Cache, "java-2.4")
			return exec.Command("java", append([]string{"-Xmx64m", "-cp", old + ":" + old + "/*:" + Paths(t).Jars(lab.Oldest), "Copier", subcommand}, args...)...)
		}},
	}
	for _, name := range []string{"java", "franz-go", "sarama", "kafkajs"} {
		all[name] = AllClients()[name]
	}
	return all
}

// Apps returns the client libraries that have the subcommand "app", by name.
func Apps() map[string]Client {
	return map[string]Client{
		"librdkafka": {Command: PythonScript("app.py")},
		"franz-go":   {Command: franzDriver},
		"java":       {Command: javaProgram("java-app", "App")},
	}
}

// PythonScript returns a driver that runs a file in e2e/clients/python.
func PythonScript(file string) func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
		p := Paths(t)
		return exec.Command(filepath.Join(p.Cache, "python/bin/python"),
			append([]string{filepath.Join(p.Root, "e2e/clients/python", file), subcommand}, args...)...)
	}
}

// pythonProgram is like PythonScript for a file that needs the libraries in a directory of the cache.
func pythonProgram(name, file string) func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
		cmd := PythonScript(file)(t, subcommand, args...)
		cmd.Env = append(cmd.Environ(), "PYTHONPATH="+filepath.Join(Paths(t).Cache, name))
		return cmd
	}
}

// javaProgram returns a driver that runs a class from a directory of the cache.
func javaProgram(name, class string) func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
		p := Paths(t)
		dir := filepath.Join(p.Cache, name)
		classPath := p.Jars(lab.Newest) + ":" + dir + ":" + dir + "/*" // replaces the default one
		java := p.Java(lab.Newest, "96m", "-cp", classPath, class, subcommand)
		return exec.Command("java", append(java, args...)...)
	}
}

// Worker is a client that runs the drivers' subcommand "work". A # in its mode is replaced by a unique number.
type Worker struct {
	Client
	Commits string
}

// AllWorkers returns every client with every mode and kind of commit that it supports, by name.
func AllWorkers() map[string]Worker {
	python := func(library string) Client {
		return Client{Name: library, Command: PythonScript("worker.py"), Env: []string{"E2E_LIBRARY=" + library}}
	}
	all := map[string]Worker{
		"spring-eager-batch": {Client{Name: "spring", Command: javaProgram("spring", "SpringWorker")}, "batch"},
	}
	add := func(c Client, modes ...string) {
		for _, c.Mode = range modes {
			for _, commits := range []string{"auto", "batch"} {
				all[c.Name+"-"+strings.Replace(c.Mode, ":#", "-instance", 1)+"-"+commits] = Worker{c, commits}
			}
		}
	}
	add(Client{Name: "java", Command: JavaWorker}, "eager", "cooperative", KIP848, "static:#", "kip848:#")
	add(python("librdkafka"), "eager", "cooperative", KIP848, "static:#")
	add(Client{Name: "franz-go", Command: franzDriver}, "eager", "cooperative", KIP848)
	add(Client{Name: "sarama", Command: saramaDriver}, "eager", "cooperative")
	add(Client{Name: "kafka-go", Command: kafkaGoDriver}, "eager")
	add(Client{Name: "kafkajs", Command: jsDriver}, "eager")
	add(python("kafka-python"), "eager")
	add(python("aiokafka"), "eager")
	return all
}

// KIP848Clients returns the client libraries that support KIP-848, configured to use it.
func KIP848Clients() map[string]Client {
	return map[string]Client{
		"java":       {Name: "java", Mode: KIP848, Command: JavaDriver},
		"librdkafka": {Name: "librdkafka", Mode: KIP848, Command: PythonScript("librdkafka.py")},
		"franz-go":   {Name: "franz-go", Mode: KIP848, Command: franzDriver},
	}
}

// WithMode returns a copy of c with another consumer mode and extra environment variables.
func (c Client) WithMode(mode string, env ...string) Client {
	c.Mode, c.Env = mode, slices.Concat(c.Env, env)
	return c
}
