package manifest

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"go.yaml.in/yaml/v3"
)

// checkIsolation returns an error if a pod of the Job could join production's group or its sidecars. With
// assumesRewired, a doubt about the application's addresses is only a note.
func (j *backfillJob) checkIsolation(assumesRewired bool) error {
	if text(j.spec(), "hostNetwork") == "true" {
		return fmt.Errorf("%s has hostNetwork, so a copy could reach another pod's sidecar at %s: "+
			"remove hostNetwork from the input", j, j.ClientAddr)
	}
	if text(j.spec(), "hostPID") == "true" && j.Options.WatchesCopy() {
		return fmt.Errorf("%s has hostPID, so a worker could not tell when its own copy has gone quiet: remove hostPID "+
			"from the input, or add --trust-commits if the application commits only finished work", j)
	}
	if others := filter(j.containers(), runsSidecar); len(others) > 0 {
		return fmt.Errorf("the container %s of %s runs a sidecar, which would join production's cluster: "+
			"name it %s if that is all it does, or else make it start only the application",
			text(others[0], "name"), j, sidecarContainerName)
	}
	if err := j.checkRewiring(); err != nil {
		return err
	}

	doubts := strings.Join(j.rewiringDoubts(), "\n  ")
	switch {
	case doubts == "":
	case assumesRewired:
		j.note("Accepted because of --assume-rewired:\n  %s", doubts)
	default:
		return fmt.Errorf("cannot be sure that %s is rewired. A copy that connects directly to Kafka would join "+
			"production's group %s.\n  %s\nIf you know that it consumes only through %s, add --assume-rewired",
			j, phrase.Group(j.Ranges.Group), doubts, j.ClientAddr)
	}
	return nil
}

// runsSidecar reports whether a container starts 'offset-sidecar run'.
func runsSidecar(container *yaml.Node) bool {
	command := scalarsAt(container, "command")
	args := scalarsAt(container, "args")
	if len(command) == 0 && path.Base(imageName(container)) == sidecarContainerName {
		return len(args) == 0 || args[0] == "run" || strings.HasPrefix(args[0], "--")
	}
	return strings.Contains(strings.Join(slices.Concat(command, args), " "), "offset-sidecar run")
}

// rewiringDoubts returns each way in which the application may still reach the brokers, with its fix.
func (j *backfillJob) rewiringDoubts() (doubts []string) {
	isRewired := false
	for _, m := range filter(j.mentions, (*mention).isAddress) {
		if doubt := j.doubtAbout(m); doubt != "" {
			doubts = append(doubts, m.String()+": "+doubt)
		} else if m.reachesUpstream() && slices.Contains(items(j.spec(), "containers"), m.setting.container) {
			isRewired = true
		}
	}

	if text(j.object, j.podPath("metadata", "annotations", "dapr.io/enabled")...) == "true" {
		doubts = append(doubts, "Dapr takes its brokers from a Component, which the Job would share with production")
	}
	if !isRewired && len(doubts) == 0 {
		doubts = append(doubts, "no broker address was found: set the variable that the application reads in its env")
	}
	return slices.Compact(doubts)
}

// doubtAbout returns why an address may lead past the worker after rewiring, or "".
func (j *backfillJob) doubtAbout(m *mention) string {
	container := m.setting.container
	isEarlySidecar := slices.Contains(j.earlyContainers(), container) && text(container, "restartPolicy") == "Always"
	hasPort := slices.ContainsFunc(j.mentions, func(other *mention) bool {
		return other.kind == portOnly && other.setting.container == container
	})

	switch {
	case m.cluster == otherCluster:
		return "it may be the same cluster; if so, add it to --upstream"
	case m.cluster != upstreamCluster:
		return ""
	case m.isGuess():
		return "add that to the input, or name the application's variable with --upstream-from"
	case m.isInFile():
		return "a file is not changed; mount a copy that has " + j.ClientAddr
	case isEarlySidecar:
		return "that container starts before the worker, so it keeps this address"
	case m.kind == hostOnly && !hasPort:
		return "its port was not found, and must become " + settings.PortOf(j.ClientAddr)
	}
	return ""
}
