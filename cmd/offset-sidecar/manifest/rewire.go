package manifest

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"go.yaml.in/yaml/v3"
)

// replacement returns what a mention must say for a connection to the sidecar.
func (w *workload) replacement(m *mention) string {
	host, port, _ := net.SplitHostPort(w.ClientAddr)
	switch m.kind {
	case addressList:
		return w.ClientAddr
	case hostOnly:
		if settings.IsLoopback(m.text()) && !w.needsLocalhost() {
			return m.text()
		}
		return host
	case portOnly:
		return port
	case tlsSwitch:
		return switchedOff[strings.ToLower(m.choice)]
	}

	// A client's own Kerberos ticket would name the sidecar's host. Other logins pass through.
	dropsLogin := m.usesSASL() && !w.checksACLs && w.Login.Mechanism == "GSSAPI"
	if !m.usesTLS() && !dropsLogin {
		return m.text()
	}
	keepsLogin := m.usesSASL() && w.checksACLs
	isDotNet := slices.Contains([]string{"Ssl", "SaslSsl", "SaslPlaintext"}, m.choice)
	isKafkaScheme := strings.HasPrefix(m.text(), "kafka+")
	switch {
	case isKafkaScheme && keepsLogin:
		return "kafka+sasl_plaintext"
	case isKafkaScheme:
		return "kafka"
	case isDotNet && keepsLogin:
		return "SaslPlaintext"
	case isDotNet:
		return "Plaintext"
	case keepsLogin:
		return "SASL_PLAINTEXT"
	}
	return "PLAINTEXT"
}

// isOutdated reports whether a mention differs from what a connection to the sidecar needs. A container that starts
// before the sidecar cannot use it.
func (w *workload) isOutdated(m *mention) bool {
	return w.replacement(m) != m.text() && !slices.Contains(w.earlyContainers(), m.setting.container)
}

// changes returns the mentions that --rewire replaces.
func (w *workload) changes() []*mention {
	return filter(w.mentions, func(m *mention) bool {
		isAffected := m.cluster == upstreamCluster || (m.cluster == viaSidecar && w.needsLocalhost())
		return isAffected && !m.isInFile() && w.isOutdated(m)
	})
}

// needsLocalhost reports whether the application must call the sidecar by that name, and not by a loopback address.
func (w *workload) needsLocalhost() bool { return strings.HasPrefix(w.ClientAddr, "localhost:") }

// checkRewiring returns an error if --rewire would reveal a secret, or break the connection to another service.
func (w *workload) checkRewiring() error {
	for _, m := range w.mentions {
		if m.cluster == bothClusters && !m.isInFile() && w.isOutdated(m) {
			return fmt.Errorf("%s uses one setting for --upstream and for another cluster:\n  %s\n"+
				"The sidecar needs %s there. Give each cluster its own setting, named like its address, "+
				"or change the application by hand and run:\n  %s", w, m, w.replacement(m), w.command.without("rewire"))
		}
	}

	for _, m := range w.changes() {
		if m.setting.isSecret() && !w.hasOnlyMentions(m.setting) {
			return fmt.Errorf("--rewire would copy a secret into %s, because this value holds more than an address:\n"+
				"  %s\nMove the address and any protocol into variables of their own. "+
				"Or put %s into the Secret, if nothing else uses it, and run:\n  %s",
				w, m, w.replacement(m), w.command.without("rewire"))
		}
	}
	return w.checkSideEffects()
}

// hasOnlyMentions reports whether a setting has nothing but upstream addresses, their protocols and punctuation.
func (w *workload) hasOnlyMentions(s *setting) bool {
	rest := replaceMentions(s, filter(w.mentions, (*mention).reachesUpstream), func(*mention) string { return "" })
	rest = strings.ReplaceAll(rest, "kafka://", "")
	return strings.Trim(rest, "[]\"',;:/ \r\n") == ""
}

// replaceMentions returns a setting's value after replacing those of the mentions that are in it.
func replaceMentions(s *setting, mentions []*mention, replace func(*mention) string) string {
	value := s.value
	for _, m := range slices.Backward(mentions) {
		if m.setting == s {
			value = value[:m.start] + replace(m) + value[m.end:]
		}
	}
	return value
}

// containerPatch is the patch for one application container.
type containerPatch struct {
	Name    string
	Env     []map[string]any `yaml:",omitempty"`
	Command []string         `yaml:",omitempty"`
	Args    []string         `yaml:",omitempty"`
}

// rewire points the application at the sidecar, both in the workload and in spec, the pod spec of the patch.
func (w *workload) rewire(spec *yaml.Node) {
	changes := w.changes()
	for _, list := range containerLists {
		for _, container := range items(w.spec(), list) {
			own := filter(changes, func(m *mention) bool { return m.setting.container == container })
			if len(own) == 0 {
				continue
			}

			entry := toNode(w.rewireContainer(container, own))
			entries := listAt(spec, list)
			entries.Content = append(entries.Content, entry)
		}
	}
}

// rewireContainer makes the changes in a container, and returns them as a patch.
func (w *workload) rewireContainer(container *yaml.Node, changes []*mention) containerPatch {
	patch := containerPatch{Name: text(container, "name")}
	for _, s := range settingsWith(changes) {
		value := replaceMentions(s, changes, w.replacement)
		if s.kind == argument {
			setText(s.node, value)

			// A patch replaces these lists as a whole.
			patch.Command = scalarsAt(container, "command")
			patch.Args = scalarsAt(container, "args")
			continue
		}

		for _, name := range s.variableNames() {
			setVariable(container, name, value)
			entry := map[string]any{"name": name, "value": value}
			if s.from.name != "" {
				entry["valueFrom"] = nil
			}
			patch.Env = append(patch.Env, entry)
		}
	}
	return patch
}

// settingsWith returns each setting that has one of the mentions.
func settingsWith(mentions []*mention) (all []*setting) {
	for _, m := range mentions {
		all = append(all, m.setting)
	}
	return slices.Compact(all)
}

// setVariable sets a container's variable to a literal value, replacing any valueFrom.
func setVariable(container *yaml.Node, name, value string) {
	env := listAt(container, "env")
	entry := named(env.Content, name)
	if entry == nil {
		// Kubernetes expands $(NAME) only from the entries before it.
		position := slices.IndexFunc(env.Content, func(other *yaml.Node) bool {
			return strings.Contains(text(other, "value"), "$("+name+")")
		})
		if position < 0 {
			position = len(env.Content)
		}
		entry = mapping("name", textNode(name))
		env.Content = slices.Insert(env.Content, position, entry)
	}

	deleteKey(entry, "valueFrom")
	if nodeAt(entry, "value") == nil {
		entry.Content = append(entry.Content, textNode("value"), textNode(""))
	}
	setText(nodeAt(entry, "value"), value)
}

// noteWiring tells the user whether the application connects to the sidecar, and what must change if not.
func (w *workload) noteWiring() {
	var changes strings.Builder
	for _, m := range w.changes() {
		fmt.Fprintf(&changes, "  %s → %s\n", m, w.replacement(m))
	}
	inFiles := filter(w.mentions, func(m *mention) bool {
		return m.isAddress() && m.isInFile() && m.cluster == upstreamCluster
	})
	others := filter(w.mentions, func(m *mention) bool { return m.isAddress() && m.cluster == otherCluster })

	switch {
	case changes.Len() > 0 && w.rewires:
		w.note("Changed the application to connect to the sidecar at %s:\n%s", w.ClientAddr, &changes)
	case changes.Len() > 0:
		w.ask("The application still connects directly to Kafka. Use --rewire to make these changes:\n%s", &changes)
	case slices.ContainsFunc(w.mentions, func(m *mention) bool { return m.cluster == viaSidecar }):
		w.note("The application already connects to the sidecar.")
	case len(inFiles) == 0:
		w.ask("No broker address found in the workload. Configure the application to connect to %s.", w.ClientAddr)
	}

	if len(inFiles) > 0 {
		w.askToChangeFiles(inFiles)
	}
	if len(others) > 0 {
		w.note("These addresses do not match --upstream, and are left alone. "+
			"If one is the same cluster, add it to --upstream:\n%s", listMentions(others))
	}
	w.noteGuesses()
	w.noteUncertainChanges()
	w.noteSideEffects()
}

// askToChangeFiles asks for a change of the addresses in mounted files. It would cut off any pod that mounts the same
// file and has no sidecar yet.
func (w *workload) askToChangeFiles(addresses []*mention) {
	var shared []string
	for _, m := range addresses {
		var users []string
		for _, kind := range slices.Sorted(maps.Keys(workloadKinds)) {
			for _, object := range w.findNearby(kind, byMount, m.setting.from.String()) {
				users = append(users, kind+"/"+objectName(object))
			}
		}
		if len(users) > 1 {
			shared = append(shared, fmt.Sprintf("Do not change %s itself, because a pod without a sidecar would lose Kafka. "+
				"It is mounted by %s.\n", m.setting.from, phrase.ShortList(users, " and ")))
		}
	}

	if len(shared) == 0 {
		w.ask("If the application reads these addresses, change them to %s manually, "+
			"in a copy if other workloads mount the same file:\n%s", w.ClientAddr, listMentions(addresses))
		return
	}
	w.ask("If the application reads these addresses, mount a copy of the file that has %s instead:\n%s%s",
		w.ClientAddr, listMentions(addresses), strings.Join(slices.Compact(shared), ""))
}

// noteGuesses warns if the changed variables are only the most common names.
func (w *workload) noteGuesses() {
	var sources []source
	for _, guess := range filter(w.changes(), (*mention).isGuess) {
		for _, s := range w.variables(guess.setting.container) {
			if s.kind == hiddenVariables && !slices.Contains(sources, s.from) {
				sources = append(sources, s.from)
			}
		}
	}
	if len(sources) == 0 {
		return
	}

	var names, configMaps []string
	for _, from := range sources {
		names = append(names, from.String())

		// A Secret in the input would end up in the output.
		if from.kind == "ConfigMap" && w.findSource(from) == nil {
			configMaps = append(configMaps, from.name)
		}
	}
	w.warn("the names %s are guesses, because the input does not show what is in %s. If the application reads "+
		"another variable, it bypasses the sidecar. Name that variable with --upstream-from.",
		strings.Join(settings.BootstrapEnvVars, ", "), strings.Join(names, " or "))
	if len(configMaps) == 0 || w.IsForHelm() {
		return
	}

	get := "kubectl get configmap " + strings.Join(configMaps, " ") + w.NamespaceFlag()
	file := w.Name + "-live-config.yaml"
	w.note("Or add the ConfigMap to the input, from your own file or from the cluster:\n  %s -o yaml > %s\n  %s",
		get, file, w.command.withFile(file))
}

// noteUncertainChanges warns about the changes that rest on something that the input does not show.
func (w *workload) noteUncertainChanges() {
	changesKind := func(kind mentionKind) bool {
		return slices.ContainsFunc(w.changes(), func(m *mention) bool { return m.kind == kind })
	}
	if changesKind(hostOnly) && !changesKind(portOnly) {
		w.warn("found the broker's host, but not its port. Change the port to %s by hand.",
			settings.PortOf(w.ClientAddr))
	}

	addresses := filter(w.changes(), (*mention).isAddress)
	hidden := filter(addresses, func(m *mention) bool {
		return m.setting.hidden && !m.isGuess() && !w.upstreamFrom.include(m.setting)
	})
	if len(hidden) > 0 && len(addresses) > 1 {
		w.guessIfRewired("these values cannot be read. If one is another cluster, add its ConfigMap or Secret "+
			"to the input:\n%s", listMentions(hidden))
	}
}

// listMentions returns an indented line for each mention.
func listMentions(mentions []*mention) string {
	var lines []string
	for _, m := range mentions {
		if line := "  " + m.String() + "\n"; !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "")
}
