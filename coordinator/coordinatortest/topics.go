package coordinatortest

import (
	"sync/atomic"
	"time"
)

// Topics is the metadata cache of an upstream cluster with one topic, "orders", of three partitions.
type Topics struct {
	ExtraTopics        map[string]bool        // further topics that exist
	OnRefresh          func(done func(error)) // nil completes immediately
	Recreations        atomic.Int32           // how many times orders was recreated
	Deleted            atomic.Bool            // orders is deleted
	Hidden             atomic.Bool            // ACLs hide orders
	partitionsPerTopic atomic.Int32           // if not 0, every topic exists, with this many partitions
}

func (t *Topics) Topic(name string) ([16]byte, int32, bool) {
	if n := t.partitionsPerTopic.Load(); n > 0 {
		return [16]byte{15: 1}, n, true
	}
	isVisibleOrders := name == "orders" && !t.Deleted.Load() && !t.Hidden.Load()
	if isVisibleOrders || t.ExtraTopics[name] {
		return [16]byte{1, byte(t.Recreations.Load())}, 3, true
	}
	return [16]byte{}, 0, false
}

func (t *Topics) TopicName([16]byte) (string, bool) {
	if t.partitionsPerTopic.Load() > 0 {
		return "orders", true
	}
	return "", false
}

func (t *Topics) Fresh(string, time.Duration) bool { return true }

func (t *Topics) IsHidden(name string, _ [16]byte) bool { return name == "orders" && t.Hidden.Load() }

func (t *Topics) Refresh(_ []string, _ [][16]byte, done func(error)) {
	if t.OnRefresh == nil {
		done(nil)
		return
	}
	t.OnRefresh(done)
}

// Catalog is the same upstream, for KIP-848 groups.
type Catalog struct{}

var ordersID = [16]byte{1}

func (Catalog) Watch(name string) (id [16]byte, partitions int32, certain bool) {
	if name == "orders" {
		return ordersID, 3, true
	}
	return id, 0, true
}

func (Catalog) Matching(string) ([]string, bool) { return nil, true }

func (Catalog) Racks(string) [][]string { return nil }

func (Catalog) TopicName(id [16]byte) (string, bool) { return "orders", id == ordersID }

// anyTopic is a cluster in which every topic exists.
type anyTopic struct{}

func (anyTopic) Topic(string) ([16]byte, int32, bool) { return [16]byte{}, 9, true }

func (anyTopic) TopicName([16]byte) (string, bool) { return "", false }

func (anyTopic) Fresh(string, time.Duration) bool { return true }

func (anyTopic) IsHidden(string, [16]byte) bool { return false }
