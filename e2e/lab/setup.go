package lab

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
)

// Paths locates the source tree and the installed tools.
type Paths struct {
	Root  string // the module's root directory
	Cache string // where e2e/setup installs Kafka and the clients
}

// Setup installs Kafka and the client libraries, unless they are installed, and returns the paths.
var Setup = sync.OnceValues(func() (Paths, error) {
	root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}").Output()
	if err != nil {
		return Paths{}, fmt.Errorf("finding the module: %w", err)
	}
	p := Paths{Root: strings.TrimSpace(string(root))}
	p.Cache, err = p.install("core")
	return p, err
})

// Install installs one of the optional parts that e2e/setup lists, and returns the directory that the script prints.
func Install(part string) (string, error) {
	p, err := Setup()
	if err != nil {
		return "", err
	}
	return p.install(part)
}

func (p Paths) install(part string) (string, error) {
	out, err := RunSlow(nil, "bash", filepath.Join(p.Root, "e2e", "setup"), part)
	return out[strings.LastIndex(out, "\n")+1:], err
}

// Jars returns the class path of a Kafka version.
func (p Paths) Jars(version string) string {
	return filepath.Join(p.Cache, "kafka-"+version) + "/*"
}

// Java returns the arguments for java to run one of Kafka's classes or a driver, tuned for fast startup and low
// memory.
func (p Paths) Java(version, heap string, args ...string) []string {
	options := []string{"-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"}
	if version == Newest { // class data archive from e2e/setup; the JVM ignores it if it does not match
		options = append(options, "-XX:SharedArchiveFile="+filepath.Join(p.Cache, "classes", version+".jsa"),
			"-Xlog:cds*=off")
	}
	return p.java(version, heap, options, args)
}

// java is like Java with the given JVM options.
func (p Paths) java(version, heap string, options, args []string) []string {
	all := append([]string{"-Xmx" + heap}, options...)
	all = append(all, "-Dlog4j2.configurationFile="+filepath.Join(p.Root, "e2e", "kafka", "log4j2.properties"),
		"-cp", p.Jars(version)+":"+filepath.Join(p.Cache, "java"))
	return append(all, args...)
}
