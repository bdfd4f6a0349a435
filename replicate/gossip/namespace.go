package gossip

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"sync"

	"github.com/hashicorp/serf/serf"
)

// Applications in different namespaces may have the same cluster name and key, and a new pod may get the address of the
// other application's dead one. It has no cluster ID yet, so only its namespace tells it apart.

var errOtherNamespace = errors.New("the sidecars there are in another namespace")

// NamespaceHint is the advice for a sidecar whose attempt to join has the outcome OtherNamespace.
const NamespaceHint = "if this lasts, correct --join; or, if they belong to the same application, " +
	"set --namespace to theirs"

// kubernetesHash matches the end of a scope. It is ignored, because it changes when a cluster's CA is rotated.
var kubernetesHash = regexp.MustCompile(`(^|\.)[0-9a-f]{8}$`)

func namespaceOf(tags map[string]string) string {
	return kubernetesHash.ReplaceAllString(tags[TagScope], "")
}

// isOtherNamespace reports whether tags name another namespace than ours. A member with our cluster ID is known to
// belong to us, wherever it runs.
func (g *Pool) isOtherNamespace(tags map[string]string) bool {
	own := g.identity.Load()
	if own.clusterID != "" && own.clusterID == tags[TagClusterID] {
		return false
	}
	theirs := namespaceOf(tags)
	return own.namespace != "" && theirs != "" && own.namespace != theirs
}

// checkNamespace returns an error if the members are of another namespace, and none is known to be of ours.
func (g *Pool) checkNamespace(members []*serf.Member) error {
	isOurs := func(m *serf.Member) bool {
		return m.Name != g.serfName && namespaceOf(m.Tags) != "" && !g.isOtherNamespace(m.Tags)
	}
	i := slices.IndexFunc(members, func(m *serf.Member) bool { return g.isOtherNamespace(m.Tags) })
	if i < 0 || slices.ContainsFunc(members, isOurs) {
		return nil
	}

	for _, m := range members {
		if id, _, ok := splitName(m.Name); ok && g.isOtherNamespace(m.Tags) {
			g.foreigners.add(id)
		}
	}

	theirs := namespaceOf(members[i].Tags)
	g.reject(fmt.Sprintf("%s at %s is in the namespace %s, not %s",
		members[i].Name, members[i].Tags[TagPeer], theirs, g.identity.Load().namespace),
		"harmless if a pod has just reused another's address; sidecars of one application need the same --namespace")
	return fmt.Errorf("%w (%s)", errOtherNamespace, theirs)
}

// IsOtherNamespace reports whether a node was rejected for its namespace, and has not become a member since.
func (g *Pool) IsOtherNamespace(node string) bool {
	_, isMember := g.view.Load().find(node)
	return !isMember && g.foreigners.has(node)
}

const maxNodeSet = 4096 // a full set starts again

// nodeSet is a set of node IDs that is safe for concurrent use.
type nodeSet struct {
	mu  sync.Mutex
	ids map[string]bool
}

func (s *nodeSet) add(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ids == nil || len(s.ids) >= maxNodeSet {
		s.ids = map[string]bool{}
	}
	s.ids[id] = true
}

func (s *nodeSet) has(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ids[id]
}
