package proxy

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"time"
)

// This file saves the broker table, and restores it after a restart.

const (
	brokersKey        = "proxy/brokers"     // value: storedBrokers as JSON
	versionsKeyPrefix = "proxy/apiversions" // plus "/" and node id; value: 2-byte version, ApiVersions response
)

// Store persists small values that are local to this sidecar.
type Store interface {
	// Get returns nil if the key does not exist.
	Get(key string) ([]byte, error)
	Put(key string, value []byte) error
}

type storedBrokers struct {
	Listen  string         `json:"listen"` // base of the port numbers
	Seeds   []string       `json:"seeds"`  // --upstream, sorted
	Cluster string         `json:"cluster"`
	Control int32          `json:"controller"`
	Current []int32        `json:"current"`
	Brokers []storedBroker `json:"brokers"`
}

type storedBroker struct {
	ID   int32     `json:"id"`
	Addr string    `json:"upstream"`
	Rack *string   `json:"rack,omitempty"`
	Port int       `json:"port"`
	Seen time.Time `json:"seen"`
}

// isFrom reports whether the table is known to come from the given bootstrap servers.
func (s *storedBrokers) isFrom(seeds []string) bool {
	if s.Seeds != nil {
		return slices.Equal(s.Seeds, slices.Sorted(slices.Values(seeds)))
	}

	// Up to 0.5.0, the table has only the brokers' addresses to compare.
	for _, seed := range seeds {
		if !slices.ContainsFunc(s.Brokers, func(b storedBroker) bool { return b.Addr == seed }) {
			return false
		}
	}
	return true
}

// forgetCluster removes what identifies the upstream cluster and leads to it. The brokers keep their local ports.
func (s *storedBrokers) forgetCluster() {
	s.Cluster = ""
	for i := range s.Brokers {
		s.Brokers[i].Addr = ""
	}
}

// load restores the table from the previous run and binds the same ports, because clients still connect to them.
func (t *brokerTable) load() {
	raw, err := t.proxy.backend().Store.Get(brokersKey)
	if err != nil || raw == nil {
		return
	}

	var s storedBrokers
	if err := json.Unmarshal(raw, &s); err != nil {
		t.proxy.logger.Warn("cannot read the saved broker table, rebuilding it", "err", err)
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()

	if s.isFrom(t.proxy.config.Upstream) {
		t.topicList, _ = t.proxy.backend().Store.Get(topicListKey)
		used, _ := t.proxy.backend().Store.Get(usedTopicsKey)
		t.usedTopics, _ = parseTopics(used)
	} else {
		// The table may describe another cluster, which must not get any more records.
		t.proxy.logger.Info("ignoring the saved broker addresses, because --upstream may have changed")
		s.forgetCluster()
		t.save(topicListKey, nil)
		t.save(usedTopicsKey, nil)
	}

	t.clusterID = s.Cluster
	t.controller = s.Control
	t.currentIDs = s.Current
	for _, b := range s.Brokers {
		switch {
		case slices.Contains(s.Current, b.ID):
			// It was in the cluster when the previous run ended.
			b.Seen = time.Now()
		case time.Since(b.Seen) > brokerRetention:
			t.save(versionsKey(b.ID), nil)
			continue
		}

		kept := &broker{id: b.ID, addr: b.Addr, rack: b.Rack, lastSeen: b.Seen}
		if s.Listen == t.proxy.config.Listen && t.proxy.basePort != 0 {
			kept.port = b.Port
			kept.advertised = true
		}
		t.brokers[b.ID] = kept
		if kept.port != 0 {
			t.ports[kept.port] = b.ID
		}
	}

	for _, id := range slices.Sorted(maps.Keys(t.brokers)) {
		t.loadVersions(id)
		t.bindBroker(t.brokers[id], waitForPort)
	}
	t.loadVersions(anyNode)
	t.updateCommonVersions()
}

// saveBrokers queues the table for saving if it has changed. The caller holds mu.
func (t *brokerTable) saveBrokers() {
	s := storedBrokers{
		Listen:  t.proxy.config.Listen,
		Seeds:   slices.Sorted(slices.Values(t.proxy.config.Upstream)),
		Cluster: t.clusterID,
		Control: t.controller,
		Current: t.currentIDs,
	}

	for _, id := range slices.Sorted(maps.Keys(t.brokers)) {
		b := t.brokers[id]
		// The time is rounded up to the hour, or every refresh would cause a write.
		seen := b.lastSeen.Truncate(time.Hour).Add(time.Hour)
		s.Brokers = append(s.Brokers, storedBroker{ID: b.id, Addr: b.addr, Rack: b.rack, Port: b.port, Seen: seen})
	}
	if raw, err := json.Marshal(s); err == nil && !bytes.Equal(raw, t.lastSavedBrokers) {
		t.lastSavedBrokers = raw
		t.save(brokersKey, raw)
	}
}

// saveAll queues everything that the table keeps in the store.
func (t *brokerTable) saveAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastSavedBrokers = nil
	t.saveBrokers()
	t.saveUsed()
	t.save(topicListKey, t.topicList)
	for node, versions := range t.versions {
		t.save(versionsKey(node), encodeVersions(versions))
	}
}

// save queues a write; a nil value deletes the key. The caller holds mu. Client requests need mu too, so the disk is
// written in the background.
func (t *brokerTable) save(key string, value []byte) {
	t.pendingWrites[key] = value
	signal(t.saveNeeded)
}

// saveLater is save for a caller that does not hold mu.
func (t *brokerTable) saveLater(key string, value []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.save(key, value)
}

// saveTableLoop writes queued values until the proxy stops. Shutdown writes the remainder.
func (p *Proxy) saveTableLoop() {
	defer p.running.Done()
	for {
		select {
		case <-p.table.saveNeeded:
			p.table.flush()
		case <-p.ctx.Done():
			return
		}
	}
}

// flush writes the queued values, without holding mu meanwhile. A failure is only logged: the table can be rebuilt.
func (t *brokerTable) flush() {
	t.mu.Lock()
	unsaved := t.pendingWrites
	t.pendingWrites = map[string][]byte{}
	t.mu.Unlock()
	for key, value := range unsaved {
		if err := t.proxy.backend().Store.Put(key, value); err != nil {
			t.proxy.warnings.WarnLimited("save "+key, 1, "cannot save the broker table", "key", key, "err", err)
		}
	}
}
