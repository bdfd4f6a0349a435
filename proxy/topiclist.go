package proxy

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/wire"
)

// Many tools ask for all topics before they read ours, also while no broker answers. Subscribers of a pattern give up the topics
// that such a list lacks, so it is the last one that a client got here, and the topics that this sidecar has met since.
// If no client got one, the request waits for the upstream (outage.go).

const (
	storedList = "proxy/topics"
	listLine   = "%q %x %d %t\n" // name, id, partitions, internal
	maxList    = 512 << 10       // bytes: some 7,000 topics
)

// rememberList keeps the list of all topics, also for the next start.
func (t *table) rememberList(all []wire.ListedTopic) {
	slices.SortFunc(all, func(a, b wire.ListedTopic) int { return strings.Compare(a.Name, b.Name) })
	raw, withoutIDs := []byte{}, []byte{} // nil means that there has been no list
	for _, one := range all {
		if raw = fmt.Appendf(raw, listLine, one.Name, one.ID, one.Partitions, one.Internal); len(raw) > maxList {
			raw = []byte("too many\n")
			break
		}
		withoutIDs = fmt.Appendf(withoutIDs, listLine, one.Name, [16]byte{}, one.Partitions, one.Internal)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pruneUsed(all)
	if t.list == nil || !bytes.Equal(raw, t.list) && !bytes.Equal(raw, t.listWithoutIDs) { // old and new clients may take turns
		t.list, t.listWithoutIDs = raw, withoutIDs
		t.save(storedList, raw)
	}
}

// parseTopics decodes stored lines by topic name, and reports false if they are not a list.
func parseTopics(raw []byte) (map[string]wire.ListedTopic, bool) {
	topics := map[string]wire.ListedTopic{}
	for line := range strings.Lines(string(raw)) {
		one, id := wire.ListedTopic{}, []byte(nil)
		if _, err := fmt.Sscanf(line, listLine, &one.Name, &id, &one.Partitions, &one.Internal); err != nil {
			return topics, false
		}
		copy(one.ID[:], id)
		topics[one.Name] = one
	}
	return topics, true
}

// misinform notes that a client gets a kept list.
func (c *conn) misinform() {
	c.misinformed.Store(true)
	c.proxy.misinformed.Store(true)
}

// closeMisinformed closes those clients, now that a broker answers. Otherwise they would ask for the true list only after minutes.
func (p *Proxy) closeMisinformed() {
	if !p.misinformed.Swap(false) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		if c.misinformed.Load() {
			c.close()
		}
	}
}
