package manifest

import (
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

const handWritten = `# The shop.
---
kind:   ConfigMap
metadata: &m { name: texts }
copy: *m
data:
    greeting: >
        folded
        by hand

---   # the workload
apiVersion: apps/v1
kind: Deployment
metadata:
  name: 'web'     # aligned

spec:
  template:
    metadata:
      labels:
        app: web

    spec:
      initContainers:
      # Runs first.
      -   name: migrate
      containers:
      - args: [ "é", '-b',
                kafka:9092 ]
        name: web
        command:
        - >-
          consume --from
          kafka:9092 --fast
        - |
          ping kafka:9092
          # not a comment

        env:
        -
          name: KAFKA_URL
          value: "kafka:9092"    # the brokers
#       - name: OFF
        - { name: SEEDS, value: kafka:9092 }

# The end.
`

// missingLines returns the lines of in that out does not have in the same order.
func missingLines(in, out string) (missing []string) {
	for line := range strings.Lines(in) {
		if _, rest, found := strings.Cut("\n"+out, "\n"+line); found {
			out = rest
		} else {
			missing = append(missing, strings.TrimSpace(line))
		}
	}
	return missing
}

func TestOnlyTheAddressChangesInExistingLines(t *testing.T) {
	for _, newline := range []string{"\n", "\r\n"} {
		in := strings.ReplaceAll(handWritten, "\n", newline)
		out := generate(t, in, "--rewire")
		expect(t, missingLines(strings.ReplaceAll(in, "kafka:9092", "127.0.0.1:19092"), out), "[]")

		untouched, _, _ := strings.Cut(handWritten, "\n\n    spec:")
		for _, want := range []string{untouched, "        args:\n        - run\n", "first.\n      -   name: migrate"} {
			if !strings.Contains(out, strings.ReplaceAll(want, "\n", newline)) {
				t.Errorf("no %q in:\n%s", want, out)
			}
		}
	}
}

func TestLayoutSurvivesAroundAnEntryThatIsRewritten(t *testing.T) {
	const labels = "      labels:\n        app: web\n"
	const variable = "        - { name: SEEDS, value: kafka:9092 }\n"
	for _, c := range []struct{ old, next, lost string }{
		{labels, "      # once\n      labels: {app: web}\n", "[labels: {app: web}]"},
		{labels, "      labels: {app: web} # once\n", "[labels: {app: web} # once]"},
		{labels, "      labels: &l\n        app: web\n      copy: *l\n", "[copy: *l]"},
		{labels, "      copy: &l {app: web}\n      labels:\n        <<: *l\n", "[<<: *l]"},
		{labels, "      labels:\n      # once\n", "[]"},
		{variable, "        - valueFrom: {secretKeyRef: {name: s}}\n          name: KAFKA_BROKERS\n",
			"[- valueFrom: {secretKeyRef: {name: s}} name: KAFKA_BROKERS]"},
	} {
		in := strings.Replace(handWritten, c.old, c.next, 1)
		out := generate(t, in, "--rewire", assumed)
		expect(t, missingLines(strings.ReplaceAll(in, "kafka:9092", "127.0.0.1:19092"), out), c.lost)
		if strings.Count(out, "# once") != strings.Count(in, "# once") {
			t.Errorf("the comment is lost or repeated:\n%s", out)
		}
	}
}

func TestUpgradeChangesOneLine(t *testing.T) {
	first := generate(t, handWritten, "--image=sidecar:1") + document("ConfigMap", "last", "")
	expect(t, generate(t, first, "--image=sidecar:2"), strings.Replace(first, "sidecar:1", "sidecar:2", 1))
}

// valuesBelow returns a node and all values in it.
func valuesBelow(node *yaml.Node) []*yaml.Node {
	all := []*yaml.Node{node}
	for _, e := range entriesOf(node) {
		all = append(all, valuesBelow(e.value)...)
	}
	return all
}

func TestOutputHasAnySingleChange(t *testing.T) {
	const content = handWritten + "...\n---\n---\na: &a [b]\nc:\n- - *a\n  - |+\n    d\n\n---"
	for i := 0; ; i++ {
		file := &manifestFile{index: newIndex(), origins: map[*yaml.Node]*origin{}}
		if err := file.parse("in.yaml", []byte(content)); err != nil {
			t.Fatal(err)
		}
		var values []*yaml.Node
		for _, document := range file.documents {
			values = append(values, valuesBelow(root(document))...)
		}
		if i == len(values) {
			return
		}
		if node := values[i]; node.Kind == yaml.ScalarNode {
			setText(node, "needs: quotes")
		} else {
			node.Content = append(node.Content, textNode("more"), textNode("text"))
		}

		var out strings.Builder
		_ = file.write(&out, file.documents)
		documents, err := decodeAll(out.String())
		isSame := slices.EqualFunc(documents, file.documents, func(got, want *yaml.Node) bool {
			return new(aliasExpander).expand(got) == nil && equal(root(got), root(want))
		})
		if !isSame {
			t.Errorf("wrong output after a change in line %d (%v):\n%s", values[i].Line, err, &out)
		}
	}
}
