package proxy

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/wire"
)

// Many tools list all topics before reading the offsets topic, so that request must also work during an upstream
// outage. Pattern subscribers drop any topic missing from the list. The cached list is therefore the last full list
// relayed to a client, plus the topics this sidecar has seen since. Without one, the request waits for the upstream
// (outage.go).

const (
	topicListKey      = "proxy/topics"
	topicLineFormat   = "%q %x %d %t\n" // name, id, partitions, internal
	maxTopicListBytes = 512 << 10       // about 7,000 topics
)

// rememberList caches and persists the list of all topics.
func (t *brokerTable) rememberList(all []wire.ListedTopic) {
	slices.SortFunc(all, func(a, b wire.ListedTopic) int { return strings.Compare(a.Name, b.Name) })

	// Even a cluster without topics has a list, whereas nil would mean that there is none.
	raw := []byte{}
	withoutIDs := []byte{}
	for _, entry := range all {
		raw = fmt.Appendf(raw, topicLineFormat, entry.Name, entry.ID, entry.Partitions, entry.Internal)
		if len(raw) > maxTopicListBytes {
			// parseTopics rejects this line, so that no partial list is ever served.
			raw = []byte("too many\n")
			break
		}

		withoutIDs = fmt.Appendf(withoutIDs, topicLineFormat, entry.Name, [16]byte{}, entry.Partitions, entry.Internal)
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	t.pruneUsed(all)

	// Ignore a list that only lacks the ids, because clients with and without topic ids may alternate.
	isUnchanged := bytes.Equal(raw, t.topicList) || bytes.Equal(raw, t.topicListWithoutIDs)
	if t.topicList == nil || !isUnchanged {
		t.topicList = raw
		t.topicListWithoutIDs = withoutIDs
		t.save(topicListKey, raw)
	}
}

// parseTopics decodes stored lines by topic name, and reports false if they are not a list.
func parseTopics(raw []byte) (map[string]wire.ListedTopic, bool) {
	topics := map[string]wire.ListedTopic{}
	for line := range strings.Lines(string(raw)) {
		var entry wire.ListedTopic
		var id []byte
		_, err := fmt.Sscanf(line, topicLineFormat, &entry.Name, &id, &entry.Partitions, &entry.Internal)
		if err != nil {
			return topics, false
		}

		copy(entry.ID[:], id)
		topics[entry.Name] = entry
	}
	return topics, true
}

// markCachedList records that the client is being served the cached topic list.
func (c *conn) markCachedList() {
	c.gotCachedList.Store(true)
	c.proxy.servedCachedList.Store(true)
}

// closeCachedListClients disconnects the clients that were served the cached topic list, now that a broker responds.
// Otherwise they would not refresh it for minutes.
func (p *Proxy) closeCachedListClients() {
	anyServed := p.servedCachedList.Swap(false)
	if !anyServed {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	for c := range p.conns {
		if c.gotCachedList.Load() {
			c.close()
		}
	}
}
