package rig

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// Frameworks installs and returns the applications that run the drivers' subcommand "serve", by name.
func Frameworks(t *testing.T) map[string]Worker {
	t.Helper()
	Install(t, "frameworks")
	all := map[string]Worker{}
	for _, c := range []Client{
		{Name: "java", Command: javaProgram("java", "Serve")},
		{Name: "java-auto", Mode: "auto", Command: javaProgram("java", "Serve")},
		{Name: "java-cooperative", Mode: "cooperative", Command: javaProgram("java", "Serve")},
		{Name: "franz-go", Command: franzDriver},
		{Name: "franz-go-job", Mode: "job", Command: franzDriver},
		{Name: "librdkafka", Command: PythonScript("librdkafka_app.py")},
		{Name: "librdkafka-own-offsets", Mode: "own-offsets", Command: PythonScript("librdkafka_app.py")},
		{Name: "platformatic", Command: nodeProgram("platformatic")},
		{Name: "streams", Mode: "streams", Command: javaProgram("java", "Serve")},
		{Name: "spring", Command: javaProgram("spring", "SpringApp")},
		{Name: "reactor", Command: withOwnClient("reactor", "ReactorApp")},
		{Name: "pekko", Command: withOwnClient("pekko", "PekkoApp")},
		{Name: "connect", Command: javaProgram("connect", "ConnectApp")},
		{Name: "faust", Command: pythonProgram("faust", "faust_app.py")},
		{Name: "faust-table", Mode: "table", Command: pythonProgram("faust", "faust_app.py")},
		{Name: "quix", Command: pythonProgram("quix", "quix_app.py")},
		{Name: "arroyo", Command: pythonProgram("arroyo", "arroyo_app.py")},
		{Name: "goka", Command: saramaDriver},
		{Name: "nest-events", Mode: "events", Command: nodeProgram("nest")},
		{Name: "nest-requests", Mode: "requests", Command: nodeProgram("nest")},
	} {
		command := c.Command
		c.Command = func(t *testing.T, _ string, args ...string) *exec.Cmd { return command(t, "serve", args...) }
		all[c.Name] = Worker{Client: c}
	}
	return all
}

// withOwnClient runs a Java application that needs its own version of the Kafka client.
func withOwnClient(name, class string) func(*testing.T, string, ...string) *exec.Cmd {
	return func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
		p := Paths(t)
		dir := filepath.Join(p.Cache, name)
		java := p.Java(lab.Newest, "96m", "-cp", dir+":"+dir+"/*", class, subcommand)
		return exec.Command("java", append(java, args...)...)
	}
}

// nodeProgram runs app.js from a directory of e2e/clients, with the libraries from that directory of the cache.
func nodeProgram(name string) func(*testing.T, string, ...string) *exec.Cmd {
	return func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
		p := Paths(t)
		cmd := exec.Command("node", append([]string{filepath.Join(p.Root, "e2e/clients", name, "app.js"), subcommand}, args...)...)
		cmd.Env = append(cmd.Environ(), "NODE_PATH="+filepath.Join(p.Cache, name, "node_modules"))
		return cmd
	}
}
