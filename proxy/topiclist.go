package proxy

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Many tools ask for all topics before they read ours, also while no broker answers. Subscribers of a pattern give up the topics
// that such a list lacks, so it is the last one that a client got here, and the topics that this sidecar has met since.

const (
	storedList = "proxy/topics"
	listLine   = "%q %x %d %t\n" // name, id, partitions, internal
	maxList    = 512 << 10       // bytes: some 7,000 topics
)

// rememberList keeps the list of all topics, also for the next start.
func (t *table) rememberList(all []wire.ListedTopic) {
	slices.SortFunc(all, func(a, b wire.ListedTopic) int { return strings.Compare(a.Name, b.Name) })
	var raw, withoutIDs []byte
	for _, one := range all {
		if raw = fmt.Appendf(raw, listLine, one.Name, one.ID, one.Partitions, one.Internal); len(raw) > maxList {
			raw = []byte("too many\n")
			break
		}
		withoutIDs = fmt.Appendf(withoutIDs, listLine, one.Name, [16]byte{}, one.Partitions, one.Internal)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !bytes.Equal(raw, t.list) && !bytes.Equal(raw, t.listWithoutIDs) { // old and new clients may take turns
		t.list, t.listWithoutIDs = raw, withoutIDs
		t.save(storedList, raw)
	}
}

// keptList gives that list, without leaders; false if it was too long to keep. It is called with mu held.
func (t *table) keptList() (all []kmsg.MetadataResponseTopic, ok bool) {
	listed := map[string]wire.ListedTopic{}
	for line := range strings.Lines(string(t.list)) {
		one, id := wire.ListedTopic{}, []byte(nil)
		if _, err := fmt.Sscanf(line, listLine, &one.Name, &id, &one.Partitions, &one.Internal); err != nil {
			return nil, false
		}
		copy(one.ID[:], id)
		listed[one.Name] = one
	}
	for _, name := range t.proxy.upstream.TopicNames() {
		if id, partitions, known := t.proxy.upstream.Topic(name); known {
			listed[name] = wire.ListedTopic{ID: id, Partitions: partitions, Internal: listed[name].Internal}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(listed)) {
		one := kmsg.NewMetadataResponseTopic()
		one.Topic, one.TopicID, one.IsInternal, one.Partitions = &name, listed[name].ID, listed[name].Internal, leaderless(listed[name].Partitions)
		all = append(all, one)
	}
	return all, true
}

func leaderless(partitions int32) (all []kmsg.MetadataResponseTopicPartition) {
	for i := range partitions {
		p := kmsg.NewMetadataResponseTopicPartition()
		p.Partition, p.ErrorCode, p.Leader = i, kerr.LeaderNotAvailable.Code, -1
		all = append(all, p)
	}
	return all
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
