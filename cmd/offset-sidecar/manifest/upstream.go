package manifest

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"go.yaml.in/yaml/v3"
)

// upstreamVariables is --upstream-from: the name of the application's variable for the brokers, or the names of those
// for their host and port. The sidecar gets the same definitions, so it follows whatever changes them.
type upstreamVariables []string

var upstreamVariablesSyntax = regexp.MustCompile(`^[A-Za-z_][\w.-]*(:[A-Za-z_][\w.-]*)?$`)

func parseUpstreamVariables(flag string) (upstreamVariables, error) {
	if flag == "" {
		return nil, nil
	}
	if !upstreamVariablesSyntax.MatchString(flag) {
		return nil, fmt.Errorf("--upstream-from %s: expected the name of the application's variable, "+
			"as in KAFKA_BROKERS or KAFKA_HOST:KAFKA_PORT", flag)
	}
	return strings.Split(flag, ":"), nil
}

func (u upstreamVariables) String() string { return strings.Join(u, ":") }

// reference returns the text that Kubernetes expands to the brokers' addresses.
func (u upstreamVariables) reference() string { return "$(" + strings.Join(u, "):$(") + ")" }

func (u upstreamVariables) include(s *setting) bool {
	return s.kind == variable && slices.Contains(u, s.name)
}

// mention returns the mention for one of the variables.
func (u upstreamVariables) mention(s *setting, all []*setting) *mention {
	m := &mention{kind: addressList, setting: s, end: len(s.value), isBroker: true}
	if len(u) > 1 && s.name == u[1] {
		m.kind = portOnly
		return m
	}
	if len(u) > 1 {
		m.kind = hostOnly
	}
	if value := expandVariables(u.reference(), all); !strings.Contains(value, "$") {
		m.addresses = addressPattern.FindAllString(value, -1)
	}
	return m
}

// upstreamArgument returns the value of the sidecar's --upstream.
func (w *workload) upstreamArgument() string {
	if w.upstreamFrom != nil {
		return w.upstreamFrom.reference()
	}
	return strings.Join(w.Upstream, ",")
}

// Bootstrap returns a broker's address for a suggested command, or a placeholder if it depends on the environment.
func (w *workload) Bootstrap() string {
	if w.upstreamFrom != nil {
		return "HOST:PORT"
	}
	return w.Upstream[0]
}

// assumeVariables returns those variables of --upstream-from that a container can have only from an unreadable envFrom.
func (w *workload) assumeVariables(definitions []*setting) (assumed []*setting) {
	for _, name := range w.upstreamFrom {
		sources := hiddenSourcesOf(name, definitions)
		if findVariable(definitions, name) == nil && len(sources) > 0 {
			key := strings.TrimPrefix(name, text(sources[0].node, "prefix"))
			s := w.readEnv(sources[0].from.envEntry(name, key))
			s.assumed = true
			assumed = append(assumed, s)
		}
	}
	return assumed
}

// upstreamContainer returns the first container that has the variables of --upstream-from, or nil.
func (w *workload) upstreamContainer(mayAssume bool) *yaml.Node {
	for _, container := range slices.Concat(items(w.spec(), "containers"), w.containers()) {
		found := filter(w.variables(container), func(s *setting) bool {
			return w.upstreamFrom.include(s) && (mayAssume || !s.assumed)
		})
		if len(found) == len(w.upstreamFrom) {
			return container
		}
	}
	return nil
}

// upstreamEnvironment returns the variables of the container from which the sidecar takes those of --upstream-from.
func (w *workload) upstreamEnvironment() []*setting {
	variables := w.variables(cmp.Or(w.upstreamContainer(false), w.upstreamContainer(true)))

	// After an earlier run, only the sidecar has the originals.
	value := expandVariables(w.upstreamFrom.reference(), variables)
	if w.overlap([]string{value}, []string{w.ClientAddr}) {
		return w.variables(w.earlierSidecar())
	}
	return variables
}

// readUpstream returns the addresses in the variables of --upstream-from, as far as the input shows them.
func (w *workload) readUpstream() (seeds []string, err error) {
	if w.upstreamFrom == nil {
		return nil, nil
	}
	variables := w.upstreamEnvironment()
	value := expandVariables(w.upstreamFrom.reference(), variables)
	if strings.Contains(value, "$") || settings.ParseHostPorts(&seeds, value) == nil {
		return seeds, nil
	}

	s := findVariable(variables, w.upstreamFrom[0])
	if mayBeStub(w.findSource(s.from)) && !strings.Contains(value, ":") {
		return nil, nil
	}
	return nil, fmt.Errorf("the value in %s is not HOST:PORT or a list of them with commas, and without a scheme. "+
		"Write it that way, or name two variables as in KAFKA_HOST:KAFKA_PORT, or use --upstream", w)
}

// borrowUpstream gives the sidecar the application's definitions of the variables of --upstream-from.
func (w *workload) borrowUpstream() error {
	if w.upstreamFrom == nil {
		return nil
	}
	variables := w.upstreamEnvironment()
	if err := w.checkUpstreamVariables(variables); err != nil {
		return fmt.Errorf("--upstream-from %s: %w", w.upstreamFrom, err)
	}

	for _, s := range filter(variables, w.upstreamFrom.include) {
		w.borrowDefinition(s.name, variables)
		w.noteUpstreamVariable(s, variables)
	}
	return nil
}

// noteUpstreamVariable says where the sidecar gets a variable of --upstream-from, and how that could go wrong.
func (w *workload) noteUpstreamVariable(s *setting, variables []*setting) {
	switch {
	case s.hidden && s.isOptional():
		w.warn("%s is optional for the application, but the sidecar cannot start without it. Check that %s sets it.",
			s.name, s.from)
	case s.hidden:
		w.note("The sidecar takes %s from %s. The input does not show its value, so check that it is set.",
			s.name, s.from)
	case s.from.name != "":
		w.note("The sidecar takes %s from %s.", s.name, s.from)
	case w.Component:
		w.warn("%s is a literal. The component follows the base's or chart's value, but not an overlay's patch, "+
			"which comes later. Such a patch must set it in the init container offset-sidecar instead.", s.name)
	case w.IsForHelm() || w.isBackfill:
		// Nothing patches the output later.
	default:
		w.note("The sidecar has the application's value of %s. If an overlay patches that variable, "+
			"it must now do so in the init container offset-sidecar instead.", s.name)
	}

	for _, later := range hiddenSourcesOf(s.name, variables[slices.Index(variables, s):]) {
		if !s.assumed && w.findSource(later.from) == nil {
			w.guess("if %s overrides %s for the application, the sidecar reaches the wrong cluster. "+
				"To settle that, define the variable in env, with valueFrom.", later.from, s.name)
		}
	}
}

// checkUpstreamVariables returns an error if the sidecar cannot get its brokers from --upstream-from.
func (w *workload) checkUpstreamVariables(variables []*setting) error {
	for _, name := range w.upstreamFrom {
		s := findVariable(variables, name)
		sources := hiddenSourcesOf(name, variables)
		switch {
		case w.upstreamContainer(true) == nil:
			return fmt.Errorf("no container of %s defines that. %s", w, w.suggestVariables())
		case s == nil:
			return fmt.Errorf("in %s, that is already the sidecar's address: use the original file", w)
		case s.value == "" && nodeAt(s.node, "valueFrom") == nil:
			return fmt.Errorf("%s is empty in %s: give it the brokers' address", name, w)
		case s.assumed && len(sources) > 1:
			return fmt.Errorf("%s may come from %s or from %s: add the one that has it to the input, "+
				"or define the variable in env, with valueFrom", name, sources[0].from, sources[1].from)
		}
	}

	if _, err := w.readUpstream(); err != nil {
		return err
	}
	if w.Denied["egress"] && len(w.Upstream) == 0 {
		return errors.New("the input does not show the brokers' port, which the NetworkPolicy must open: " +
			"also pass their address with --upstream")
	}
	return nil
}

// suggestVariables tells the user which variables could be meant by --upstream-from.
func (w *workload) suggestVariables() string {
	brokers := filter(w.ownAddresses(), func(m *mention) bool {
		return m.setting.kind == variable && m.cluster != noCluster
	})
	if len(brokers) == 0 {
		return "If the brokers' address is not in a variable, use --upstream"
	}
	return "Name one of these, or use --upstream:\n" + strings.TrimSuffix(listMentions(brokers), "\n")
}

// noteFixedValues records a guess wherever the result stops following a ConfigMap or Secret, which may differ by environment.
func (w *workload) noteFixedValues() {
	references := filter(w.changes(), func(m *mention) bool { return m.setting.from.name != "" && !m.isProtocol() })
	if w.upstreamFrom == nil {
		w.noteFixedUpstream(references)
		return
	}

	unfollowed := filter(references, func(m *mention) bool {
		return !slices.ContainsFunc(w.Login.env, func(entry *yaml.Node) bool {
			shared := nodeAt(entry, "valueFrom")
			return shared != nil && !m.isGuess() && equal(shared, nodeAt(m.setting.node, "valueFrom"))
		})
	})
	if len(unfollowed) > 0 {
		w.guessIfRewired("these get a fixed value that leads to the cluster of %s, whatever an environment sets:\n%s",
			w.upstreamFrom, listMentions(unfollowed))
	}
}

// noteFixedUpstream records a guess if a literal --upstream could lead another environment to the wrong cluster.
func (w *workload) noteFixedUpstream(references []*mention) {
	if len(references) == 0 && !w.Component && !w.followedVariable() {
		return
	}

	every := "every overlay or environment"
	if w.IsForHelm() {
		every = "every release with this flag"
	}
	whatever := "its own settings say"
	if len(references) > 0 {
		whatever = references[0].setting.from.String() + " says"
	}
	fix := "Pass each environment its own."
	if w.Component {
		fix = "Give each Kafka cluster a component of its own."
	}
	if variables := w.brokersVariables(references); variables != "" {
		fix = "To follow the application's variable for the brokers, run:\n  " +
			w.command.without("upstream").with("upstream-from", variables).String()
	}
	record := w.guessIfRewired
	if w.Component || w.followedVariable() {
		record = w.guess
	}
	record("--upstream is a literal, so %s will reach %s, whatever %s. %s", every, w.upstreamArgument(), whatever, fix)
}

// brokersVariables returns a value for --upstream-from, or "" if no variable is known to hold just the brokers. It
// prefers the variables among references.
func (w *workload) brokersVariables(references []*mention) string {
	names := map[mentionKind]string{}
	for _, m := range slices.Backward(slices.Concat(references, w.changes())) {
		isWholeValue := m.text() == strings.TrimSpace(m.setting.value)
		if m.setting.kind == variable && isWholeValue {
			names[m.kind] = m.setting.name
		}
	}

	switch {
	case names[addressList] != "":
		return names[addressList]
	case names[hostOnly] != "" && names[portOnly] != "":
		return names[hostOnly] + ":" + names[portOnly]
	case w.followedVariable():
		return strings.NewReplacer("$(", "", ")", "").Replace(w.sidecarSetting("upstream"))
	}
	return ""
}

// followedVariable reports whether the sidecar of an earlier run takes its brokers from a variable.
func (w *workload) followedVariable() bool {
	return slices.ContainsFunc(scalarsAt(w.earlierSidecar(), "args"), func(arg string) bool {
		return strings.HasPrefix(arg, "--upstream=$(")
	})
}
