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
		out := generate(t, in, "--rewire")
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

func FuzzOutputMeansWhatTheObjectsSay(f *testing.F) {
	f.Add(handWritten, uint8(3))
	f.Add(bare+"...\n---\n---\na: &a [b]\nc:\n- - *a\n  - |+\n    d\n\n---", uint8(1))
	f.Fuzz(func(t *testing.T, content string, every uint8) {
		file := &manifestFile{origins: map[*yaml.Node]*origin{}}
		if file.parse("in.yaml", []byte(content)) != nil {
			return
		}
		count := 0
		var change func(*yaml.Node)
		change = func(node *yaml.Node) {
			for _, e := range entriesOf(node) {
				change(e.value)
			}
			count++
			isChosen := count%(int(every)+1) == 0
			if isChosen && node.Kind == yaml.ScalarNode {
				setText(node, "changed")
			} else if isChosen && node.Kind == yaml.MappingNode {
				merge(node, mapping("added", textNode("value")))
			}
		}
		for _, document := range file.documents {
			change(root(document))
			if !parsesTo(file.origins[document].style.encode(document, 0), root(document)) {
				return // the encoder itself cannot write this
			}
		}

		var out strings.Builder
		_ = file.write(&out, file.documents)
		documents, err := decodeAll(out.String())
		isSame := slices.EqualFunc(documents, file.documents, func(got, want *yaml.Node) bool {
			return new(aliasExpander).expand(got) == nil && equal(root(got), root(want))
		})
		if !isSame {
			t.Errorf("%q became %q (%v)", content, &out, err)
		}
	})
}
