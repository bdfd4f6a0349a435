package manifest

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"go.yaml.in/yaml/v3"
)

// findWorkloads returns the workloads in a file.
func findWorkloads(file *manifestFile) (found []*workload, err error) {
	var others []string
	for _, o := range file.documents {
		w := &workload{Kind: text(o, "kind"), Name: text(o, "metadata", "name"), object: o, input: file}
		kind, known := workloadKinds[w.Kind]
		switch {
		case !known && w.Kind == "" && nodeAt(o, "services") != nil:
			return nil, fmt.Errorf("this is a Docker Compose file, not a Kubernetes manifest: " +
				"add a service that runs 'offset-sidecar run --upstream BROKER:PORT', as in examples/docker-compose")
		case workloadRef(o) != "":
			others = append(others, "a Rollout without a pod template")
			continue
		case w.Kind == "Rollout" && !isArgoRollout(o):
			others = append(others, "a Rollout that is not Argo's")
			continue
		case !known:
			others = append(others, cmp.Or(w.Kind, "an object without a kind"))
			continue
		case w.Name == "" || len(items(w.spec(), "containers")) == 0:
			return nil, fmt.Errorf("%s: the %s at line %d has no name or no pod template",
				file.origins[o].file, w.Kind, root(o).Line)
		}

		w.APIVersion = text(o, "apiVersion")
		w.Namespace = text(o, "metadata", "namespace")
		w.Revision = kind.revision
		if len(file.index.find("Rollout", byTarget, strings.ToLower(w.String()))) > 0 {
			w.Revision = workloadKinds["Rollout"].revision
		}
		found = append(found, w)
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("no workload found, only: %s; the supported kinds are %s",
			strings.Join(others, ", "), strings.Join(slices.Sorted(maps.Keys(workloadKinds)), ", "))
	}
	return found, nil
}

// selectWorkloads returns the workloads with the given names, or all of them if there are no names.
func selectWorkloads(all []*workload, names []string) ([]*workload, error) {
	for _, name := range names {
		if !slices.ContainsFunc(all, func(w *workload) bool { return w.hasName(name) }) {
			return nil, fmt.Errorf("--name %s matches no workload; found: %s", name, listWorkloads(all))
		}
	}

	selected := filter(all, func(w *workload) bool { return len(names) == 0 || slices.ContainsFunc(names, w.hasName) })
	if broker := findBroker(selected, len(names) > 0); broker != "" {
		return nil, brokerError(broker, all)
	}

	isTaken := map[string]bool{}
	for _, w := range selected {
		if isTaken[w.Name] {
			return nil, fmt.Errorf("two workloads are named %s, so their Services and Secrets would collide: "+
				"select one with --name %s", w.Name, w)
		}
		isTaken[w.Name] = true
	}
	return selected, nil
}

// findBroker returns the KIND/NAME of a broker that calls for a narrower selection, or "".
func findBroker(selected []*workload, selectedByName bool) string {
	for _, w := range selected {
		if w.isBroker() {
			return w.String()
		}
	}

	// An operator's brokers get no sidecar, but they show that the file holds a whole system.
	allAreClients := len(filter(selected, (*workload).looksLikeClient)) == len(selected)
	if selectedByName || len(selected) == 1 || allAreClients {
		return ""
	}
	for _, object := range selected[0].input.documents {
		if brokerKind.matches(text(object, "apiVersion") + "/" + text(object, "kind")) {
			return text(object, "kind") + "/" + text(object, "metadata", "name")
		}
	}
	return ""
}

// brokerError returns the error for a selection that includes a broker.
func brokerError(broker string, all []*workload) error {
	command := all[0].command
	problem := broker + " is a Kafka broker, which must not get a sidecar: select the consumers with --name"
	clients := filter(all, (*workload).looksLikeClient)
	if len(clients) == 0 {
		return fmt.Errorf("%s. No workload looks like a client; found: %s\n  %s",
			problem, listWorkloads(all), command.with("name", "NAME"))
	}

	var names []string
	for _, w := range clients {
		names = append(names, w.Name)
	}
	return fmt.Errorf("%s. These workloads look like clients: %s\n  %s",
		problem, listWorkloads(clients), command.with("name", names...))
}

// isBroker reports whether the workload runs a broker for other pods. A sidecar there would not be ready until it
// reached that broker, which the Service hides until the pod is ready.
func (w *workload) isBroker() bool {
	usesOwnBroker := slices.ContainsFunc(w.Upstream, func(seed string) bool {
		host, _ := w.splitAddress(seed)
		return settings.IsLoopback(host)
	})
	containers := items(w.spec(), "containers")
	if usesOwnBroker && len(containers) > 1 {
		return false
	}
	return slices.ContainsFunc(containers, w.runsBroker)
}

// runsBroker reports whether a container is a Kafka broker.
func (w *workload) runsBroker(container *yaml.Node) bool {
	commandLine := strings.Join(slices.Concat(scalarsAt(container, "command"), scalarsAt(container, "args")), " ")
	hasBrokerPort := slices.ContainsFunc(items(container, "ports"), func(port *yaml.Node) bool {
		return brokerAddress.matches(":" + text(port, "containerPort"))
	})

	// A client may share a ConfigMap with its broker, so a variable from envFrom is not enough.
	hasServerSetting := slices.ContainsFunc(w.variables(container), func(s *setting) bool {
		isOwn := named(items(container, "env"), s.name) != nil
		return serverName.matches(s.name) && (isOwn || hasBrokerPort)
	})
	hasBootstrapServers := slices.ContainsFunc(w.variables(container), func(s *setting) bool {
		return brokersName.matches(s.name) && addressName.matches(s.name)
	})

	switch {
	case brokerCommand.matches(commandLine):
		return true
	case brokerImage.matches(imageName(container)):
		// The image also has the console consumer and other tools.
		return commandLine == "" || hasBrokerPort || hasServerSetting
	}
	return hasServerSetting && (hasBrokerPort || !hasBootstrapServers)
}

var imageTag = regexp.MustCompile(`[:@][^/]*$`)

func imageName(container *yaml.Node) string {
	return imageTag.ReplaceAllString(text(container, "image"), "")
}

// looksLikeClient reports whether the input shows that a workload connects to some Kafka cluster.
func (w *workload) looksLikeClient() bool {
	hasAddress := slices.ContainsFunc(w.mentions, func(m *mention) bool {
		return m.isAddress() && !m.isGuess() && m.cluster != noCluster
	})
	return !w.isBroker() && (hasAddress || len(w.daprComponents()) > 0)
}

// isBystander reports whether a workload has no use for a sidecar: it runs a database or the like, or its brokers are
// all of another cluster.
func (w *workload) isBystander() bool {
	if w.earlierSidecar() != nil {
		return false
	}
	if w.upstreamFrom != nil && w.upstreamContainer(false) == nil {
		return true
	}

	// A database may share a ConfigMap, and with it the brokers' address, with the application.
	isKnown := func(container *yaml.Node) bool { return bystanderImage.matches(imageName(container)) }
	containers := items(w.spec(), "containers")
	if len(filter(containers, isKnown)) == len(containers) {
		return true
	}

	// Its other containers, such as an exporter, count only if they have that address.
	if isKnown(containers[0]) && !w.namesUpstream() && !w.matchesUpstream() {
		return true
	}

	brokers := filter(w.ownAddresses(), func(m *mention) bool { return m.isBroker })
	return len(brokers) > 0 && !slices.ContainsFunc(w.mentions, (*mention).reachesUpstream)
}

func listWorkloads(all []*workload) string {
	var names []string
	for _, w := range all {
		names = append(names, w.String())
	}
	return strings.Join(names, ", ")
}

// String returns the workload's KIND/NAME.
func (w *workload) String() string { return w.Kind + "/" + w.Name }

func (w *workload) hasName(name string) bool {
	return name == w.Name || strings.EqualFold(name, w.String())
}

func isArgoRollout(o *yaml.Node) bool {
	return text(o, "kind") == "Rollout" && strings.HasPrefix(text(o, "apiVersion"), "argoproj.io/")
}

// workloadRef returns the KIND/NAME from which an Argo Rollout takes its pod template, or "".
func workloadRef(o *yaml.Node) string {
	ref := nodeAt(o, "spec", "workloadRef")
	if !isArgoRollout(o) || text(ref, "name") == "" {
		return ""
	}
	return text(ref, "kind") + "/" + text(ref, "name")
}
