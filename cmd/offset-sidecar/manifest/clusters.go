package manifest

import (
	"cmp"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// cluster is what a mention refers to.
type cluster int

const (
	noCluster       cluster = iota // an address that is not Kafka's, or a protocol whose address was not found
	upstreamCluster                // the brokers of --upstream
	viaSidecar                     // the sidecar's own address
	otherCluster
	bothClusters // a protocol that the upstream cluster shares with another
)

// reachesUpstream reports whether m belongs to the upstream cluster, directly or through the sidecar.
func (m *mention) reachesUpstream() bool {
	return m.cluster == upstreamCluster || m.cluster == viaSidecar
}

// readApplication finds the workload's mentions, and assigns each address to a cluster by comparing it with --upstream.
func (w *workload) readApplication() {
	seeds, _ := w.readUpstream() // borrowUpstream reports the error if the workload is selected
	w.Upstream = slices.Concat(w.Upstream, seeds)

	for _, container := range w.containers() {
		if !w.runsBroker(container) {
			w.mentions = append(w.mentions, w.findMentions(container)...)
		}
	}
	w.assignAddresses(w.Upstream)
}

// assignAddresses sets the cluster of each address, given some addresses of the upstream cluster.
func (w *workload) assignAddresses(upstream []string) {
	addresses := filter(w.mentions, (*mention).isAddress)

	// A list of brokers is one cluster, so its other entries are also recognized elsewhere.
	for _, m := range addresses {
		if m.isBroker && w.overlap(m.addresses, upstream) {
			upstream = slices.Concat(upstream, m.addresses)
		}
	}

	// A broker's host may run other services too, so a host without a port matches only brokers.
	withPorts := filter(upstream, func(address string) bool { return !strings.HasSuffix(address, ":") })

	for _, m := range addresses {
		isUpstreamBroker := m.isBroker && (m.addresses == nil || w.overlap(m.addresses, upstream))
		switch {
		case m.isGuess():
		case len(m.addresses) > 0 && w.overlap(m.addresses[:1], []string{w.ClientAddr}):
			m.cluster = viaSidecar
		case isUpstreamBroker || w.overlap(m.addresses, withPorts):
			m.cluster = upstreamCluster
		case m.isBroker || m.isLikelyBroker():
			m.cluster = otherCluster
		}
	}
}

// isLikelyBroker reports whether an address has a broker's port, and nothing shows that it is another service.
func (m *mention) isLikelyBroker() bool {
	hasOtherScheme := m.scheme != "" && !kafkaScheme.matches(m.scheme)
	if m.isInFile() || hasOtherScheme {
		return false
	}
	return slices.ContainsFunc(m.addresses, func(address string) bool {
		return brokerAddress.matches(address) && !otherService.matches(cmp.Or(m.key, m.setting.name)+"="+address)
	})
}

// overlap reports whether two lists have an address in common. An empty port matches any.
func (w *workload) overlap(these, those []string) bool {
	for _, this := range these {
		thisHost, thisPort := w.splitAddress(this)
		for _, that := range those {
			thatHost, thatPort := w.splitAddress(that)
			portsMatch := thisPort == thatPort || thisPort == "" || thatPort == ""
			if thisHost == thatHost && portsMatch {
				return true
			}
		}
	}
	return false
}

var serviceSuffix = regexp.MustCompile(`\.svc(\..*)?$|\.$`)

// splitAddress returns an address's port and the shortest name of its host. In the namespace shop, kafka, kafka.shop
// and kafka.shop.svc.cluster.local are the same Service.
func (w *workload) splitAddress(address string) (host, port string) {
	host, port, _ = net.SplitHostPort(strings.ToLower(address))
	if settings.IsLoopback(host) {
		return "localhost", port
	}
	host = serviceSuffix.ReplaceAllString(host, "")
	return strings.TrimSuffix(host, "."+w.Namespace), port
}

// mayBeUpstream reports whether an address is one of --upstream if the workload, which names no namespace, is applied
// in the right one.
func (w *workload) mayBeUpstream(address string) bool {
	host, port := w.splitAddress(address)
	return w.Namespace == "" && slices.ContainsFunc(w.Upstream, func(seed string) bool {
		seedHost, seedPort := w.splitAddress(seed)
		addsNamespace := strings.HasPrefix(host, seedHost+".") || strings.HasPrefix(seedHost, host+".")
		return addsNamespace && (port == seedPort || port == "")
	})
}

// ownAddresses returns the addresses in the workload's variables and arguments. Those in files say less, because a
// variable may override them.
func (w *workload) ownAddresses() []*mention {
	return filter(w.mentions, func(m *mention) bool { return m.isAddress() && !m.isInFile() && !m.isGuess() })
}

// namesUpstream reports whether a variable or argument has an address of the upstream cluster or the sidecar.
func (w *workload) namesUpstream() bool {
	return slices.ContainsFunc(w.ownAddresses(), (*mention).reachesUpstream)
}

// matchesUpstream reports whether the workload has a readable address of the upstream cluster or the sidecar.
func (w *workload) matchesUpstream() bool {
	return slices.ContainsFunc(w.mentions, func(m *mention) bool { return m.addresses != nil && m.reachesUpstream() })
}

// assignClusters completes the work of readApplication for the selected workloads.
func assignClusters(workloads []*workload) error {
	if workloads[0].upstreamFrom == nil && !slices.ContainsFunc(workloads, (*workload).matchesUpstream) {
		if err := assumeUpstream(workloads); err != nil {
			return err
		}
	}

	for _, w := range workloads {
		for _, container := range w.containers() {
			own := filter(w.mentions, func(m *mention) bool { return m.setting.container == container })
			w.assignGuess(own)
			assignPortsAndProtocols(own)
		}
	}
	return nil
}

// assumeUpstream finds the upstream cluster among addresses of which none matches --upstream. It is the only cluster
// that differs by just a namespace, or else the only cluster of all.
func assumeUpstream(workloads []*workload) error {
	var similar, brokers []*mention
	for _, w := range workloads {
		isSimilar := func(m *mention) bool { return slices.ContainsFunc(m.addresses, w.mayBeUpstream) }
		similar = append(similar, filter(w.mentions, isSimilar)...)

		// Beside an unreadable address, which is taken for the upstream one, a readable one is another cluster.
		if !w.namesUpstream() {
			brokers = append(brokers, w.possibleBrokers()...)
		}
	}
	candidates := similar
	if len(similar) == 0 {
		candidates = brokers
	}
	if len(candidates) == 0 {
		return nil
	}

	first := candidates[0]
	for _, w := range workloads {
		w.assignAddresses(slices.Concat(w.Upstream, first.addresses))
		if slices.Contains(w.mentions, first) && (len(similar) == 0 || w.rewires) {
			w.guessIfRewired("no address matches --upstream, and this one may be another cluster:\n  %s\n"+
				"Pass the application's own address in --upstream, or its variable in --upstream-from.", first)
		}
	}

	isAmbiguous := slices.ContainsFunc(candidates, func(m *mention) bool { return !m.reachesUpstream() })
	if !isAmbiguous || !workloads[0].rewires {
		return nil
	}
	example := strings.Join(first.addresses, ",")
	if first.setting.isSecret() || strings.HasSuffix(example, ":") {
		example = "HOST:PORT"
	}
	return fmt.Errorf("these addresses may be of several clusters, and none matches --upstream:\n%s"+
		"Pass those of the cluster that the application consumes from. For the first:\n  %s",
		listMentions(candidates), workloads[0].command.with("upstream", example))
}

// possibleBrokers returns the addresses that are named as brokers, and any other likely brokers in their containers.
func (w *workload) possibleBrokers() []*mention {
	brokers := filter(w.ownAddresses(), func(m *mention) bool { return m.isBroker })
	return filter(w.ownAddresses(), func(m *mention) bool {
		isRival := slices.ContainsFunc(brokers, func(broker *mention) bool {
			return broker.setting.container == m.setting.container && !w.overlap(broker.addresses, m.addresses)
		})
		return m.isBroker || (isRival && m.isLikelyBroker())
	})
}

// assignGuess assumes that a container's hidden variables have the upstream address, if its other settings have none.
func (w *workload) assignGuess(own []*mention) {
	guesses := filter(own, (*mention).isGuess)
	isSettled := slices.ContainsFunc(w.ownAddresses(), func(m *mention) bool {
		isOwnBroker := slices.Contains(own, m) && (m.isBroker || m.reachesUpstream())
		return isOwnBroker || m.cluster == viaSidecar
	})
	if len(guesses) > 0 && !isSettled {
		guesses[len(guesses)-1].cluster = upstreamCluster
	}
}

// assignPortsAndProtocols gives each of a container's ports and protocols the cluster of the addresses that it is for.
func assignPortsAndProtocols(own []*mention) {
	for _, m := range own {
		if !m.isAddress() {
			m.cluster = commonCluster(addressesOf(m, own))
		}
	}
}

// commonCluster returns the cluster of a port or protocol that is for the given addresses.
func commonCluster(addresses []*mention) cluster {
	hasUpstream := slices.ContainsFunc(addresses, (*mention).reachesUpstream)
	hasOther := slices.ContainsFunc(addresses, func(m *mention) bool { return m.cluster == otherCluster })
	switch {
	case hasUpstream && hasOther:
		return bothClusters
	case hasUpstream:
		return upstreamCluster
	case hasOther:
		return otherCluster
	}
	return noCluster
}

// addressesOf returns the addresses that a port or protocol is for, judging by the names of a container's mentions.
func addressesOf(m *mention, own []*mention) []*mention {
	if m.partOf != nil {
		return []*mention{m.partOf}
	}
	rivals := filter(own, func(rival *mention) bool {
		isScheme := rival.partOf != nil
		return rival.kind == m.kind && rival.isInFile() == m.isInFile() && !isScheme
	})

	var closest, possible []*mention
	for _, address := range filter(own, m.canBeFor) {
		applying := closestTo(address, rivals)
		if slices.Contains(applying, m) {
			closest = append(closest, address)
		}

		// CONSUMER_SECURITY_PROTOCOL is for the same address as SECURITY_PROTOCOL, but AUDIT_SECURITY_PROTOCOL is not.
		differsByRole := isSubset(slices.DeleteFunc(m.scope(), roleWord.matches), address.scope())
		if len(applying) == 0 || differsByRole {
			possible = append(possible, address)
		}
	}
	if len(closest) > 0 {
		return closest
	}
	return possible
}

// canBeFor reports whether a port or protocol could belong to an address.
func (m *mention) canBeFor(address *mention) bool {
	switch {
	case !address.isAddress() || address.cluster == noCluster:
		return false
	case m.kind == portOnly:
		return address.kind == hostOnly
	case address.isInFile():
		// An address in a file is not changed, so a variable's protocol must wait until the user has changed it.
		return address.setting == m.setting || address.cluster == viaSidecar
	case address.cluster == otherCluster && !address.isBroker:
		// Only its port suggests a broker, so it takes a matching name to tie a protocol to it.
		return len(m.scope()) > 0 && isSubset(m.scope(), address.scope())
	}
	return true
}

// closestTo returns the most specific candidates that apply to an address. For OUT_BROKERS, that is
// OUT_SECURITY_PROTOCOL if it exists, and otherwise SECURITY_PROTOCOL, but never IN_SECURITY_PROTOCOL.
func closestTo(address *mention, candidates []*mention) []*mention {
	candidates = filter(candidates, func(m *mention) bool { return isSubset(m.scope(), address.scope()) })
	mostWords := 0
	for _, m := range candidates {
		mostWords = max(mostWords, len(m.scope()))
	}
	return filter(candidates, func(m *mention) bool { return len(m.scope()) == mostWords })
}

// scope returns the words of a mention's name and key that could tell one cluster from another.
func (m *mention) scope() []string {
	key := strings.TrimPrefix(m.key, "-D")
	if m.setting.kind != variable && key != "" {
		return scopeOf(key)
	}
	return scopeOf(m.setting.name + " " + key)
}

var wordPattern = regexp.MustCompile(`[A-Z]?[a-z]+|[A-Z]+|[0-9]+`)

// scopeOf returns the words of a name that could tell one cluster from another, such as "out" in OUT_KAFKA_BROKERS.
func scopeOf(name string) (scope []string) {
	for _, word := range wordPattern.FindAllString(name, -1) {
		if !commonWord.matches(word) {
			scope = append(scope, strings.ToLower(word))
		}
	}
	return scope
}

func isSubset(part, whole []string) bool {
	return !slices.ContainsFunc(part, func(word string) bool { return !slices.Contains(whole, word) })
}
