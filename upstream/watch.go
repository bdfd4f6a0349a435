package upstream

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// With KIP-848 the coordinator assigns partitions, so it must notice when topics are created, expanded or deleted.
// Kafka sends no notifications, so topics and patterns are polled for as long as a local group keeps asking about them.
const (
	watchInterval         = 3 * time.Second  // for a topic that exists
	missingTopicInterval  = time.Second      // shorter, because consumers are waiting for the topic
	listTopicsInterval    = 5 * time.Second  // for listing all topics, which patterns need
	maxTrustedMetadataAge = 20 * time.Second // older metadata may predate what another sidecar has seen
	watchTTL              = time.Minute      // since the last call of Watch or Matching

	// A long list of topics is repeated less often, but before it is too old to be trusted.
	listIntervalPerTopic  = time.Millisecond
	maxListTopicsInterval = 15 * time.Second

	maxPatterns = 4096
)

// offsetsTopic is matched against patterns even if it does not exist upstream yet, because the sidecars serve a topic
// of that name.
const offsetsTopic = "__consumer_offsets"

// watches holds the topics and patterns that groups have recently asked about.
type watches struct {
	mu       sync.Mutex
	topics   map[string]*topicWatch
	patterns map[string]*patternWatch
	sweptAt  time.Time

	listing    bool      // a listing of all topics is in flight
	lastListAt time.Time // when the last one started
	listedAt   time.Time // when the last successful one started
	allTopics  []string  // sorted
}

type topicWatch struct {
	lastUsed, requestedAt time.Time
	missingAt             time.Time // when the upstream reported the topic missing
}

type patternWatch struct {
	lastUsed   time.Time
	matching   bool // a matchPattern goroutine owns the next three fields
	re         *regexp.Regexp
	candidates []string  // the topics last matched against
	matches    []string  // the candidates that match
	listedAt   time.Time // when candidates was requested
}

// Watch returns a topic's id and partition count, or a count of 0 if the topic is unknown, and keeps its metadata
// refreshed. certain reports whether the upstream confirmed the result within maxTrustedMetadataAge. Watch never
// blocks.
func (c *Client) Watch(name string) (id [16]byte, partitions int32, certain bool) {
	t := c.topics.get(name)
	now := time.Now()
	w := &c.watches
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sweep(now)

	watch := w.topics[name]
	if watch == nil {
		watch = new(topicWatch)
		if len(w.topics) < maxTopics {
			w.topics[name] = watch
		} else {
			watch.requestedAt = now
		}
	}
	watch.lastUsed = now

	updatedAt := watch.missingAt
	every := missingTopicInterval
	if t != nil {
		id = t.id
		partitions = t.partitions
		updatedAt = t.updatedAt
		every = watchInterval
	}
	if now.Sub(updatedAt) >= every && now.Sub(watch.requestedAt) >= every {
		watch.requestedAt = now
		c.refreshQueue.enqueue([]string{name})
	}
	return id, partitions, now.Sub(updatedAt) < maxTrustedMetadataAge
}

// Racks returns the racks of each partition's replicas, or nil if the brokers have no racks. The caller must not modify
// the result.
func (c *Client) Racks(name string) [][]string {
	if t := c.topics.get(name); t != nil {
		return t.racks
	}
	return nil
}

// LacksTopicIDs reports whether topic ids are permanently unavailable. Either the upstream has described a topic
// without one, as Kafka 2.8 does with an older inter.broker.protocol.version, or it has rejected every connection
// because the sidecar has no login.
func (c *Client) LacksTopicIDs() bool {
	if c.topics.lacksIDs.Load() {
		return true
	}
	return len(c.Brokers().Brokers) == 0 && errors.Is(c.Err(), ErrLoginRequired)
}

// sweep removes the watches that have not been used for watchTTL. w.mu must be held.
func (w *watches) sweep(now time.Time) {
	if now.Sub(w.sweptAt) < watchTTL {
		return
	}
	w.sweptAt = now

	// The maps are rebuilt, because Go maps do not shrink.
	topics := map[string]*topicWatch{}
	patterns := map[string]*patternWatch{}
	for name, watch := range w.topics {
		if now.Sub(watch.lastUsed) < watchTTL {
			topics[name] = watch
		}
	}
	for text, p := range w.patterns {
		if now.Sub(p.lastUsed) < watchTTL {
			patterns[text] = p
		}
	}

	w.topics = topics
	w.patterns = patterns
	if len(patterns) == 0 {
		w.allTopics, w.listedAt = nil, time.Time{}
	}
}

// recordExistence records whether a watched topic exists upstream.
func (w *watches) recordExistence(name string, exists bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if watch := w.topics[name]; watch != nil {
		if exists {
			watch.missingAt = time.Time{}
		} else {
			watch.missingAt = time.Now()
		}
	}
}

// Matching returns the sorted names of the topics that fully match a regular expression, and keeps the list refreshed.
// certain is as for Watch. Matching never blocks. The caller must not modify the result.
func (c *Client) Matching(text string) (names []string, certain bool) {
	w, now := &c.watches, time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sweep(now)
	p := w.patterns[text]
	if p == nil {
		if len(w.patterns) >= maxPatterns {
			return nil, false
		}
		p = new(patternWatch)
		w.patterns[text] = p
		w.lastListAt = time.Time{} // list now: matching topics may just have been created
	}
	p.lastUsed = now
	if !w.listing && now.Sub(w.lastListAt) >= w.listInterval() {
		w.listing = true
		w.lastListAt = now
		go c.listTopics()
	}
	return p.matches, now.Sub(p.listedAt) < maxTrustedMetadataAge
}

func (w *watches) listInterval() time.Duration {
	return min(max(listTopicsInterval, time.Duration(len(w.allTopics))*listIntervalPerTopic), maxListTopicsInterval)
}

// listTopics lists all topics and matches each pattern in its own goroutine, so that a slow pattern does not delay
// others.
func (c *Client) listTopics() {
	requested := time.Now()
	resp, err := c.listAllTopics(context.Background(), nil) // has its own timeout, and fails when the client is closed

	w := &c.watches
	names := []string{offsetsTopic}
	for i := 0; err == nil && i < len(resp.Topics); i++ {
		if t := &resp.Topics[i]; t.Topic != nil {
			names = append(names, *t.Topic)
		}
	}
	slices.Sort(names)

	w.mu.Lock()
	defer w.mu.Unlock()
	w.listing = false
	if err != nil {
		return
	}

	names = slices.Compact(names)
	if !slices.Equal(names, w.allTopics) {
		w.allTopics = names
	}
	w.listedAt = requested
	for text, p := range w.patterns {
		if !p.matching {
			p.matching = true
			go c.matchPattern(text, p, w.allTopics, w.listedAt)
		}
	}
}

// matchPattern updates p from a topic listing and caches the metadata of the matching topics.
func (c *Client) matchPattern(text string, p *patternWatch, listed []string, at time.Time) {
	if p.re == nil {
		p.re, _ = regexp.Compile(text) // the coordinator has validated it
		if p.re != nil {
			p.re.Longest() // prefer a match of the whole name
		}
	}

	var names []string
	for _, name := range listed {
		_, seen := slices.BinarySearch(p.candidates, name)
		_, matches := slices.BinarySearch(p.matches, name)
		if !seen && p.re != nil {
			span := p.re.FindStringIndex(name)
			matches = span != nil && span[0] == 0 && span[1] == len(name)
		}
		if matches {
			names = append(names, name)
		}
	}

	// Watch keeps the others fresh, and asks again for these after a failure.
	isCached := func(name string) bool { return name == offsetsTopic || c.topics.snapshot(name) != nil }
	if uncached := slices.DeleteFunc(slices.Clone(names), isCached); len(uncached) > 0 {
		_ = c.fetchTopics(context.Background(), uncached, nil)
	}

	c.watches.mu.Lock()
	defer c.watches.mu.Unlock()
	p.matching = false
	p.candidates = listed
	p.matches = names
	p.listedAt = at
}

// racksOf returns the racks of each partition's replicas, or nil if no broker has a rack. Equal lists share memory.
func racksOf(t *kmsg.MetadataResponseTopic, brokers []Broker) [][]string {
	if !slices.ContainsFunc(brokers, func(b Broker) bool { return b.Rack != nil }) {
		return nil
	}
	racks := make([][]string, len(t.Partitions))
	var lists [][]string
	for i := range t.Partitions {
		p, list := &t.Partitions[i], []string(nil)
		for _, b := range brokers {
			if b.Rack != nil && slices.Contains(p.Replicas, b.ID) && !slices.Contains(list, *b.Rack) {
				list = append(list, *b.Rack)
			}
		}
		if known := slices.IndexFunc(lists, func(l []string) bool { return slices.Equal(l, list) }); known >= 0 {
			list = lists[known]
		} else if len(lists) < 64 {
			lists = append(lists, list)
		}
		if p.Partition >= 0 && int(p.Partition) < len(racks) {
			racks[p.Partition] = list
		}
	}
	return racks
}
