package proxy

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Many tools ask for all topics before they read ours, also while no broker answers. Subscribers of a pattern give up the topics
// that such a list lacks, so it is the last one that a client got here.

const (
	storedList = "proxy/topics"
	listLine   = "%q %x %d %t\n" // name, id, partitions, internal
	maxList    = 512 << 10       // bytes: some 7,000 topics

	// Clients with and without topic ids may take turns, and each change would be written.
	saveListEvery = 10 * time.Second
)

// rememberList keeps the list of all topics, also for the next start.
func (t *table) rememberList(all []wire.ListedTopic) {
	slices.SortFunc(all, func(a, b wire.ListedTopic) int { return strings.Compare(a.Name, b.Name) })
	var raw []byte
	for _, one := range all {
		raw = fmt.Appendf(raw, listLine, one.Name, one.ID, one.Partitions, one.Internal)
	}
	if len(raw) > maxList {
		raw = []byte("too many\n")
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.listUnsaved = t.listUnsaved || !bytes.Equal(raw, t.list)
	if t.list = raw; t.listUnsaved && time.Since(t.listSaved) >= saveListEvery {
		t.listUnsaved, t.listSaved = false, time.Now()
		t.save(storedList, raw)
	}
}

// keptList gives that list, without leaders; false if it was too long to keep. It is called with mu held.
func (t *table) keptList() (all []kmsg.MetadataResponseTopic, ok bool) {
	for line := range strings.Lines(string(t.list)) {
		one, name, id, partitions := kmsg.NewMetadataResponseTopic(), "", []byte(nil), int32(0)
		if _, err := fmt.Sscanf(line, listLine, &name, &id, &partitions, &one.IsInternal); err != nil {
			return nil, false
		}
		one.Topic, one.Partitions = &name, leaderless(partitions)
		copy(one.TopicID[:], id)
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

// closeMisinformed closes the clients that got a kept list, now that a broker answers. Otherwise they would ask for the true one
// only after minutes.
func (p *Proxy) closeMisinformed() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		if c.misinformed.Load() {
			c.close()
		}
	}
}
