package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"go.yaml.in/yaml/v3"
)

// imageEnv returns the environment of the container image, with a socket name unique to this test.
func imageEnv(t *testing.T, more ...string) []string {
	return append(more, fmt.Sprintf("%s=%s-%d", settings.ContainerVariable, t.Name(), os.Getpid()))
}

// The health check does not know the container's --http, which may be another address, a dynamic port, or off.
func TestImageHealthCheckWorksWithAnyHTTPSetting(t *testing.T) {
	for name, args := range map[string][]string{
		"any port": standaloneArgs(t),
		"off":      append(standaloneArgs(t), "--http", "off"),
		"dev":      append(ephemeral("dev"), "--http", "off"),
	} {
		t.Run(name, func(t *testing.T) {
			env := imageEnv(t, "OFFSET_SIDECAR_HTTP=off")
			if code, _, stderr := call(t, env, "wait", "--timeout", "0s"); code != exit.Usage || !strings.Contains(stderr, "--http") {
				t.Errorf("before startup: %d %s", code, stderr)
			}
			s := start(t, env, args...).Sidecar(t)
			if code, _, stderr := call(t, env, "wait", "--timeout", "0s"); code != exit.OK {
				t.Errorf("%d %s", code, stderr)
			}
			if err := s.Leave(); err != nil {
				t.Error(err)
			}
			if code, _, stderr := call(t, env, "wait", "--timeout", "0s"); code != exit.Failed ||
				!strings.Contains(stderr, "in this container is not ready") {
				t.Errorf("during shutdown: %d %s", code, stderr)
			}
		})
	}
}

// Containers in a pod share a network namespace, so another sidecar may be on the default port.
func TestImageHealthCheckIgnoresOtherSidecars(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer other.Close()
	addr := other.Listener.Addr().String()
	env := imageEnv(t, "OFFSET_SIDECAR_HTTP="+addr)
	if code, _, stderr := call(t, env, "wait", "--timeout", "0s"); code != exit.OK {
		t.Errorf("container without a sidecar: %d %s", code, stderr)
	}
	if err := start(t, env, standaloneArgs(t)...).Sidecar(t).Leave(); err != nil {
		t.Error(err)
	}
	if code, _, _ := call(t, env, "wait", "--timeout", "0s"); code != exit.Failed {
		t.Errorf("exit code %d although the container's own sidecar is not ready", code)
	}
	if code, _, stderr := call(t, env, "wait", "--timeout", "0s", "--http", addr); code != exit.OK {
		t.Errorf("--http of the other sidecar: %d %s", code, stderr)
	}
}

func TestContainerDefaultsToRun(t *testing.T) {
	start(t, imageEnv(t), standaloneArgs(t)[1:]...).Sidecar(t)
	if code, _, stderr := call(t, nil, standaloneArgs(t)[1:]...); code != exit.Usage {
		t.Errorf("outside the image: %d %s", code, stderr)
	}
	for _, flag := range []string{"--help", "--version"} {
		_, outsideImage, _ := call(t, nil, flag)
		if code, out, _ := call(t, imageEnv(t), flag); code != exit.OK || out != outsideImage {
			t.Errorf("%s: %d %s", flag, code, out)
		}
	}
}

// The Dockerfile and the program must agree on the variable.
func TestDockerfileSetsContainerVariable(t *testing.T) {
	dockerfile, err := os.ReadFile("../../Dockerfile")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{settings.ContainerVariable + "=", "XDG_STATE_HOME=/data"} {
		if !strings.Contains(string(dockerfile), want) {
			t.Errorf("no %s in the Dockerfile", want)
		}
	}
}

// podContainer holds the fields of a container spec that must match the sidecar's arguments.
type podContainer struct {
	Image     string
	Args      []string
	Startup   podProbe `yaml:"startupProbe"`
	Live      podProbe `yaml:"livenessProbe"`
	Ready     podProbe `yaml:"readinessProbe"`
	Lifecycle struct {
		PostStart struct{ Exec struct{ Command []string } } `yaml:"postStart"`
	}
	VolumeMounts []struct {
		MountPath string `yaml:"mountPath"`
	} `yaml:"volumeMounts"`
	Security struct {
		RunAsNonRoot bool `yaml:"runAsNonRoot"`
		ReadOnly     bool `yaml:"readOnlyRootFilesystem"`
	} `yaml:"securityContext"`
}

type podProbe struct {
	HTTPGet struct {
		Path string
		Port int
	} `yaml:"httpGet"`
}

// sidecarsIn finds the sidecars' containers anywhere in a document.
func sidecarsIn(t *testing.T, node *yaml.Node) (found []podContainer) {
	var is struct{ Image string }
	if node.Kind == yaml.MappingNode && node.Decode(&is) == nil && is.Image == "offset-sidecar" {
		var c podContainer
		if err := node.Decode(&c); err != nil {
			t.Fatal(err)
		}
		found = append(found, c)
	}
	for _, inner := range node.Content {
		found = append(found, sidecarsIn(t, inner)...)
	}
	return found
}

// These examples match the patch that 'manifest' prints.
func TestExamplePodProbesAndVolumesMatchSidecarArguments(t *testing.T) {
	files, err := filepath.Glob("../../examples/kubernetes/*.yaml")
	if err != nil {
		t.Fatal(err)
	}
	run := 0
	for _, name := range files {
		file, err := os.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		for documents := yaml.NewDecoder(file); ; {
			var document yaml.Node
			if err := documents.Decode(&document); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				t.Fatal(name, err)
			}
			for _, c := range sidecarsIn(t, &document) {
				if !c.Security.RunAsNonRoot || !c.Security.ReadOnly {
					t.Errorf("%s: %+v", name, c.Security)
				}
				if writes := slices.Contains(c.Args, "--data-dir=/data"); writes != (len(c.VolumeMounts) == 1 &&
					c.VolumeMounts[0].MountPath == "/data") {
					t.Errorf("%s: %v with the volumes %v", name, c.Args, c.VolumeMounts)
				}
				if c.Args[0] != "run" {
					continue
				}
				run++
				probes := map[string]podProbe{"/livez": c.Live, "/readyz?joined": c.Ready}
				if hook := c.Lifecycle.PostStart.Exec.Command; hook == nil {
					probes["/startup"] = c.Startup
				} else if !slices.Contains(hook, fmt.Sprint("--http=127.0.0.1:", c.Live.HTTPGet.Port)) {
					t.Errorf("%s: %v with %v", name, hook, c.Args)
				}
				for path, probe := range probes {
					if probe.HTTPGet.Path != path || !slices.Contains(c.Args, fmt.Sprintf("--http=:%d", probe.HTTPGet.Port)) {
						t.Errorf("%s: %+v with %v", name, probe, c.Args)
					}
				}
			}
		}
	}
	if run != 4 {
		t.Errorf("%d sidecars", run)
	}
}
