package manifest

import (
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
)

// helmFlagsHint follows notes that name a flag. After a refusal, the plugin prints its own.
const helmFlagsHint = "To change a flag, repeat the Helm command with --post-renderer-args=--FLAG=VALUE.\n"

// isPostRenderer reports whether Helm has started the command, through examples/kubernetes/post-renderer.
func isPostRenderer(c *subcommand.Invocation) bool {
	plugin, _ := c.Lookup("HELM_PLUGIN_NAME")
	return plugin != "" && len(c.Args) == 0
}

// forHelm returns the Helm command that runs the command. The plugin passes --full and --rewire by itself.
func (l commandLine) forHelm() string {
	isRewire := func(flag []string) bool { return flag[0] == "--rewire" && flag[1] == "true" }
	if slices.ContainsFunc(l.flags, isRewire) {
		l = l.without("rewire")
	} else {
		l = l.with("rewire", "false")
	}

	words := []string{"--post-renderer", "offset-sidecar"}
	for _, flag := range l.without("full").flags {
		words = append(words, "--post-renderer-args="+strings.Join(flagWords(flag), "="))
	}
	return "helm upgrade … " + quoteWords(words) + " 7>&2"
}

// IsForHelm reports whether Helm installs the output.
func (w *workload) IsForHelm() bool { return w.command.isHelm }

// NamespaceFlag returns the flag that points kubectl at the workload's namespace, after a space, or "".
func (w *workload) NamespaceFlag() string {
	switch {
	case w.Namespace != "":
		return " -n " + w.Namespace
	case w.command.releaseNamespace != "":
		return " -n " + w.command.releaseNamespace
	}
	return ""
}
