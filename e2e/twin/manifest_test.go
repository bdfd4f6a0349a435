//go:build e2e

package twin

import (
	"cmp"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"go.yaml.in/yaml/v3"
)

const deployment = `{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "app"}, "spec": {
	"selector": {"matchLabels": {"app": "a"}},
	"template": {"metadata": {"labels": {"app": "a"}}, "spec": {"containers": [{"name": "a", "image": "a"}]}}}}`

// ownArgs are the arguments that the test sets itself, because its pods share one machine.
var ownArgs = []string{"run", "--upstream", "--data-dir", "--cluster", "--join", "--http"}

// podSpec is the sidecar that a binary's manifest command adds to a Deployment.
type podSpec struct {
	binary     string
	args       []string // without ownArgs
	env        []variable
	millicores int // the CPU request
}

type container struct {
	Args      []string
	Env       []variable
	Resources struct{ Requests struct{ CPU string } }
}

type variable struct {
	Name, Value string
	ValueFrom   map[string]struct {
		Key       string
		FieldPath string `yaml:"fieldPath"`
	} `yaml:"valueFrom"`
}

func readPodSpec(t *testing.T, binary string) *podSpec {
	cmd := exec.Command(binary, "manifest", "--image", "sidecar", "--upstream", "kafka:9092")
	cmd.Stdin = strings.NewReader(deployment)
	out, err := cmd.Output()
	rig.Check(t, err)

	var patch struct {
		Spec struct {
			Template struct {
				Spec struct {
					InitContainers [1]container `yaml:"initContainers"`
				}
			}
		}
	}
	rig.Check(t, yaml.Unmarshal(out, &patch))
	sidecar := patch.Spec.Template.Spec.InitContainers[0]

	millicores, err := strconv.Atoi(strings.TrimSuffix(sidecar.Resources.Requests.CPU, "m"))
	rig.Check(t, err)
	args := slices.DeleteFunc(sidecar.Args, func(arg string) bool {
		name, _, _ := strings.Cut(arg, "=")
		return slices.Contains(ownArgs, name)
	})
	return &podSpec{binary: binary, args: args, env: sidecar.Env, millicores: millicores}
}

// configure applies the spec to a sidecar. sources must have a value for each field or key that a variable refers to.
func (p *podSpec) configure(t *testing.T, sidecar *lab.Sidecar, sources map[string]string) {
	var env []string
	for _, v := range p.env {
		value := v.Value
		for _, reference := range v.ValueFrom {
			value = sources[cmp.Or(reference.Key, reference.FieldPath)]
		}
		if value == "" {
			t.Errorf("the test has no value for %+v", v)
		}
		env = append(env, v.Name+"="+value)
	}

	sidecar.Args = slices.Concat(sidecar.Args, p.args)
	sidecar.Command = func(cmd *exec.Cmd) {
		cmd.Path = p.binary
		cmd.Args[0] = p.binary
		cmd.Env = append(cmd.Environ(), env...)
	}
}
