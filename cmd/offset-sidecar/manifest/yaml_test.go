package manifest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

func TestEditsDoNotSpreadThroughAliases(t *testing.T) {
	const head = `apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  annotations: &other {app: other}
spec:
  selector:
    matchLabels: &labels
      app: web
  template:
    spec: {containers: [{name: web, image: w}]}
    metadata:
      `
	for _, labels := range []string{
		"labels: *labels",
		"labels: *labels # kept\n      name: web",
		"labels: {<<: *labels}",
		"labels: {<<: [*labels, *other]}",
		"labels: {app: web, <<: *other}",
		"<<: {labels: *labels}",
	} {
		t.Run(labels, func(t *testing.T) {
			out := generate(t, head+labels+"\n")
			web := objects(t, out)["Deployment web"]
			expect(t, web.at("spec", "selector", "matchLabels"), "map[app:web]")
			expect(t, web.at("spec", "template", "metadata", "labels"), "map[app:web offset-sidecar/cluster:web]")
			if strings.Count(out, "# kept") != strings.Count(labels, "# kept") {
				t.Errorf("the comment is lost:\n%s", out)
			}
		})
	}
}

func TestAliasesThatCannotBeExpandedAreRejected(t *testing.T) {
	exponential := "a0: &a0 [x, x]\n"
	for i := range 40 {
		exponential += fmt.Sprintf("a%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
	}
	for in, want := range map[string]string{
		"a: &a [*a]\n":     "line 12: the alias *a is inside its own anchor",
		"a: &a {<<: *a}\n": "line 12: the alias *a is inside its own anchor",
		"a: {<<: text}\n":  "line 12: the value of << must be a mapping",
		exponential:        "aliases expand to more than 16 MiB",
	} {
		file := cmdtest.File(t, "in.yaml", bare+in)
		code, _, stderr := call(t, nil, "manifest", file, "--full", "--upstream", "kafka:9092")
		if code != exit.Usage || !strings.Contains(stderr, want) {
			t.Errorf("got exit code %d and %q, want %q", code, stderr, want)
		}
	}
}

// kubectl reads YAML 1.1, in which these are not strings unless they are quoted.
func TestJSONStringsStayStrings(t *testing.T) {
	for _, value := range []string{"on", "Off", "YES", "no", "y", "N", "12:30", "1:02:03.5", "=", "<<", "true", "1"} {
		out := generate(t, `{"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": {"template":
			{"spec": {"hostPID": yes, "containers": [{"name": "c", "env": [{"name": "V", "value": "`+value+`"}]}]}}}}`)
		for _, want := range []string{`value: "` + value + "\"\n", "name: V\n", "hostPID: yes\n"} {
			if !strings.Contains(out, want) {
				t.Errorf("no %q in the output for %q", want, value)
			}
		}
	}
}
