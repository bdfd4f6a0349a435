package manifest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// deployment returns a Deployment in the namespace shop. Its one container has the same name and the given fields.
func deployment(name, container string, podFields ...string) string {
	return fmt.Sprintf(`---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %s, namespace: shop}
spec:
  template:
    metadata: {labels: {app: %[1]s}}
    spec: {containers: [{name: %[1]s, %s}], %s}
`, name, container, strings.Join(podFields, ", "))
}

// env returns a container's env. A variable is NAME=VALUE, or only NAME if it comes from the Secret s.
func env(variables ...string) string {
	var entries []string
	for _, variable := range variables {
		if name, value, isLiteral := strings.Cut(variable, "="); isLiteral {
			entries = append(entries, fmt.Sprintf("{name: %s, value: %q}", name, value))
		} else {
			entries = append(entries, fmt.Sprintf("{name: %s, valueFrom: {secretKeyRef: {name: s, key: %[1]s}}}", name))
		}
	}
	return "env: [" + strings.Join(entries, ", ") + "]"
}

// document returns an object with the given fields.
func document(kind, name, fields string) string {
	return fmt.Sprintf("---\nkind: %s\nmetadata: {name: %s}\n%s\n", kind, name, fields)
}

// loginFlag returns --upstream-config with a file that has the given lines.
func loginFlag(t *testing.T, lines ...string) string {
	return "--upstream-config=" + cmdtest.File(t, "client.properties", strings.Join(lines, "\n"))
}

// assumed lets a test rewire addresses that the input does not show to be the upstream cluster's.
const assumed = "--assume-upstream"

// outcome is the result of one run of 'manifest'.
type outcome struct {
	t              *testing.T
	code           int
	stdout, stderr string
}

// rewire runs 'manifest --full --rewire'.
func rewire(t *testing.T, input, upstream string, flags ...string) outcome {
	args := []string{"manifest", cmdtest.File(t, "in.yaml", input), "--full", "--rewire", "--upstream", upstream}
	code, stdout, stderr := call(t, nil, append(args, flags...)...)
	return outcome{t, code, stdout, stderr}
}

// succeeds checks that the command has succeeded, with the given texts on stderr.
func (o outcome) succeeds(texts ...string) outcome {
	o.t.Helper()
	if o.code != exit.OK {
		o.t.Fatalf("exit code %d: %s", o.code, o.stderr)
	}
	return o.says(texts...)
}

// refuses checks that the command has failed without output, and with the given texts on stderr.
func (o outcome) refuses(texts ...string) outcome {
	o.t.Helper()
	if o.code != exit.Usage || o.stdout != "" {
		o.t.Fatalf("want a refusal, got exit code %d and %d bytes of output: %s", o.code, len(o.stdout), o.stderr)
	}
	return o.says(texts...)
}

func (o outcome) says(texts ...string) outcome {
	o.t.Helper()
	for _, text := range texts {
		if !strings.Contains(o.stderr, text) {
			o.t.Errorf("no %q in:\n%s", text, o.stderr)
		}
	}
	return o
}

func (o outcome) neverSays(text string) outcome {
	o.t.Helper()
	if strings.Contains(o.stderr, text) {
		o.t.Errorf("unexpected %q in:\n%s", text, o.stderr)
	}
	return o
}

// pod returns the value at a path in a Deployment's pod template.
func (o outcome) pod(name string, path ...any) any {
	return objects(o.t, o.stdout)["Deployment "+name].at(append([]any{"spec", "template"}, path...)...)
}

// fields returns one field of each element of a list in the pod spec of the Deployment web.
func (o outcome) fields(field string, path ...any) (values []any) {
	list, _ := o.pod("web", append([]any{"spec"}, path...)...).([]any)
	for _, element := range list {
		values = append(values, element.(map[string]any)[field])
	}
	return values
}

// values returns the values of the variables of the Deployment web, with SIDECAR for the sidecar's address.
func (o outcome) values() string {
	values := fmt.Sprintln(o.fields("value", "containers", 0, "env")...)
	return strings.ReplaceAll(strings.TrimSpace(values), "127.0.0.1:19092", "SIDECAR")
}
