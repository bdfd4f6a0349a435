package manifest

import (
	"fmt"
	"regexp"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"go.yaml.in/yaml/v3"
)

// checkSideEffects returns an error if a change would also break a connection that --rewire leaves alone.
func (w *workload) checkSideEffects() error {
	if secured := filter(w.losingProtocol(), w.seemsSecured); len(secured) > 0 {
		return fmt.Errorf("--rewire would change the protocol of %s, which another cluster seems to share:\n%s"+
			"Give that address its own setting, such as NAME_SECURITY_PROTOCOL for the variable NAME, "+
			"or change the application by hand and run:\n  %s", w, listMentions(secured), w.command.without("rewire"))
	}

	// A file gets only a warning, because a variable may override it.
	if dependents := slices.DeleteFunc(w.dependents(), (*mention).isInFile); len(dependents) > 0 {
		return fmt.Errorf("--rewire would break these settings of %s, which use a variable that it changes:\n%s"+
			"Write them without that variable, or change the application by hand and run:\n  %s",
			w, listMentions(dependents), w.command.without("rewire"))
	}
	return nil
}

// noteSideEffects warns about the connections that the changes might also affect.
func (w *workload) noteSideEffects() {
	if addresses := w.losingProtocol(); len(addresses) > 0 {
		w.warn("check that these do not use the protocol that --rewire changes:\n%s", listMentions(addresses))
	}
	if dependents := w.dependents(); len(dependents) > 0 {
		w.warn("these use a variable that --rewire changes. Write them without it:\n%s",
			listMentions(dependents))
	}
}

// losingProtocol returns the addresses of other clusters that have no protocol but one that --rewire changes.
func (w *workload) losingProtocol() []*mention {
	changes := w.changes()
	return filter(w.ownAddresses(), func(address *mention) bool {
		own := filter(w.mentions, func(m *mention) bool { return m.setting.container == address.setting.container })
		protocols := filter(own, (*mention).isProtocol)
		hasItsOwn := slices.ContainsFunc(protocols, func(m *mention) bool {
			return slices.Contains(addressesOf(m, own), address)
		})
		isAffected := slices.ContainsFunc(closestTo(address, protocols), func(m *mention) bool {
			return m.partOf == nil && slices.Contains(changes, m)
		})
		return address.cluster == otherCluster && isAffected && !hasItsOwn
	})
}

// seemsSecured reports whether an address is typical of TLS, or has the same port as the secured upstream cluster.
func (w *workload) seemsSecured(m *mention) bool {
	return slices.ContainsFunc(m.addresses, func(address string) bool {
		hasSamePort := slices.ContainsFunc(w.Upstream, func(seed string) bool {
			return settings.PortOf(seed) == settings.PortOf(address)
		})
		return hasSamePort || tlsAddress.matches(address) || likelyTLSAddress.matches(address)
	})
}

// dependents returns the mentions of other services that refer to a variable that --rewire changes.
func (w *workload) dependents() (found []*mention) {
	for _, container := range w.containers() {
		before := w.settingsOf(container)
		after := slices.Concat(w.changedVariables(container), before)
		others := filter(w.mentions, func(m *mention) bool {
			return m.setting.container == container && !m.reachesUpstream()
		})

		for _, m := range slices.Concat(others, findPortlessURLs(before)) {
			value := expandVariables(m.text(), after)
			isChanged := value != expandVariables(m.text(), before)

			// An unreadable $(KAFKA_HOST):$(KAFKA_PORT) has no cluster, but rightly becomes the sidecar's address.
			isAddress := m.scheme != "" || addressPattern.MatchString(value)
			missesSidecar := isAddress && !w.overlap(addressPattern.FindAllString(value, -1), []string{w.ClientAddr})
			if isChanged && (missesSidecar || m.cluster == otherCluster) {
				found = append(found, m)
			}
		}
	}
	return found
}

// changedVariables returns the variables of a container that --rewire changes, with their new values.
func (w *workload) changedVariables(container *yaml.Node) (changed []*setting) {
	changes := w.changes()
	for _, m := range changes {
		if m.setting.container == container && m.setting.kind == variable {
			value := replaceMentions(m.setting, changes, w.replacement)
			changed = append(changed, &setting{kind: variable, name: m.setting.name, value: value})
		}
	}
	return changed
}

var portlessURL = regexp.MustCompile(`([\w+]+)://(?:[^\s/@]*@)?(\$[({][\w.-]+[)}])(?:[^:@]|$)`)

// findPortlessURLs returns the hosts of other services in URLs such as http://$(HOST)/path.
func findPortlessURLs(all []*setting) (found []*mention) {
	for _, s := range all {
		for _, match := range portlessURL.FindAllStringSubmatchIndex(s.value, -1) {
			m := &mention{kind: hostOnly, setting: s, start: match[4], end: match[5]}
			m.scheme = submatch(s.value, match, 1)
			if !kafkaScheme.matches(m.scheme) {
				found = append(found, m)
			}
		}
	}
	return found
}
