package main

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

func TestPastedYAMLGetsItsLineAndCause(t *testing.T) {
	const config = "# settings\ncluster: orders\nupstream:\n  - a:9092\n  - b:9092\n"
	const workload = "apiVersion: apps/v1\nkind: Deployment\nmetadata:\n  name: orders\nspec:\n  template:\n" +
		"    spec:\n      containers:\n        - name: app\n          image: app\n    metadata: {labels: {app: a}}\n"
	edit := func(text, from, to string) string { return strings.Replace(text, from, to, 1) }
	for _, c := range []struct{ command, text, want string }{
		{"config", edit(config, ": orders", ":\u00a0orders"), "line 2: a no-break space"},
		{"config", edit(config, "orders", "orders\u00a0"), "line 2: a no-break space"},
		{"config", edit(config, "  - b", "\u00a0\u00a0- b"), "line 5: a no-break space"},
		{"config", edit(config, "- b", "-\u202fb"), "line 5: a no-break space"},
		{"config", edit(config, "cluster", "\u200bcluster"), "line 2: a no-break space"},
		{"config", strings.ReplaceAll(config, " ", "\u00a0"), "line 2: a no-break space"},
		{"config", edit(config, ": orders", ":\xa0orders"), "line 2: the text is not UTF-8"},
		{"config", "```yaml\n" + config + "```\n", "line 1: a Markdown code fence"},
		{"config", "Use this:\r\n\r\n~~~\r\n" + config + "~~~\r\n", "line 3: a Markdown code fence"},
		{"config", config + "```", "line 6: a Markdown code fence"},
		{"config", "  ```\n  cluster: a\n  ```\n", "line 1: a Markdown code fence"},
		{"config", "\ufeff" + edit(config, "# ", "#\u00a0") + "data-dir: /a\u00a0b\njoin-token: \"\u00a0\"\n", ""},
		{"manifest", edit(workload, "  name", "\u00a0\u00a0name"), "line 4: a no-break space"},
		{"manifest", edit(workload, "image: ", "image:\u00a0"), "line 10: a no-break space"},
		{"manifest", "```yaml\n" + workload + "```\n", "line 1: a Markdown code fence"},
		{"manifest", workload + "---\nkind: ConfigMap\ndata:\n  text: |\n    \u00a0a\n    ```\n    b:\u00a0c\n    ```\n", ""},
	} {
		file := cmdtest.File(t, "pasted.yaml", c.text)
		args := []string{"config", "print", "--config", file}
		if c.command == "manifest" {
			args = []string{"manifest", "--upstream", "a:9092", file}
		}
		code, _, stderr := call(t, nil, args...)
		if c.want == "" && code != exit.OK || c.want != "" && (code != exit.Usage || !strings.Contains(stderr, c.want)) {
			t.Errorf("%q: exit code %d, %s; want %q", c.text, code, stderr, c.want)
		}
	}
}
