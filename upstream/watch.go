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

// Groups of the consumer protocol get their partitions from the coordinator, which must notice when topics come, grow or go. Kafka
// tells nobody, so topics and patterns are asked for again and again, as long as some group asks for them here.
const (
	watchInterval        = 3 * time.Second  // a topic that exists
	missingTopicInterval = time.Second      // one that does not: its consumers wait for it
	listInterval         = 5 * time.Second  // all topics, for patterns
	maxCertainAge        = 20 * time.Second // an older answer may be from before another sidecar's newer one
	watchTTL             = time.Minute      // after the last question

	maxPatterns = 4096
)

// offsetsTopic is matched against patterns even before Kafka has created it: the sidecars have one of that name.
const offsetsTopic = "__consumer_offsets"

// watches are the topics and patterns that groups have asked for lately.
type watches struct {
	mu       sync.Mutex
	topics   map[string]*topicWatch
	patterns map[string]*patternWatch
	swept    time.Time

	listing    bool // all topics are being requested
	nextListAt time.Time
	listedAt   time.Time
	listed     []string // sorted
}

type topicWatch struct {
	lastUsed, requestedAt time.Time
	missingAt             time.Time // the upstream said that it has no such topic
}

type patternWatch struct {
	lastUsed   time.Time
	matching   bool // a goroutine has the next three
	re         *regexp.Regexp
	candidates []string  // the topics that it was matched against
	names      []string  // those that match
	listedAt   time.Time // of their list
}

// Watch gives a topic's id and its number of partitions, 0 if none is known, and has them kept up to date. Certain: the upstream
// has said so a moment ago. It never blocks.
func (c *Client) Watch(name string) (id [16]byte, partitions int32, certain bool) {
	t, now := c.topics.get(name), time.Now()
	w := &c.watches
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sweep(now)
	of := w.topics[name]
	if of == nil {
		if of = new(topicWatch); len(w.topics) < maxTopics {
			w.topics[name] = of
		} else {
			of.requestedAt = now
		}
	}
	of.lastUsed = now
	updatedAt, every := of.missingAt, missingTopicInterval
	if t != nil {
		id, partitions, updatedAt, every = t.id, t.partitions, t.updatedAt, watchInterval
	}
	if now.Sub(updatedAt) >= every && now.Sub(of.requestedAt) >= every {
		of.requestedAt = now
		c.refreshQueue.enqueue([]string{name})
	}
	return id, partitions, now.Sub(updatedAt) < maxCertainAge
}

// Racks gives the racks of each partition's replicas, nil if brokers have none. Callers must not change it.
func (c *Client) Racks(name string) [][]string {
	if t := c.topics.get(name); t != nil {
		return t.racks
	}
	return nil
}

// LacksTopicIDs reports whether topic ids are unavailable for good. Either the upstream has described a topic without one,
// as Kafka 2.8 does with an older inter.broker.protocol.version, or it has never let us in because we have no login.
func (c *Client) LacksTopicIDs() bool {
	return c.topics.lacksIDs.Load() || len(c.Brokers().Brokers) == 0 && errors.Is(c.Err(), ErrLoginRequired)
}

// sweep forgets what nobody asks for any more. The caller holds mu.
func (w *watches) sweep(now time.Time) {
	if now.Sub(w.swept) < watchTTL {
		return
	}
	w.swept = now
	topics, patterns := map[string]*topicWatch{}, map[string]*patternWatch{} // new maps: old ones do not shrink
	for name, of := range w.topics {
		if now.Sub(of.lastUsed) < watchTTL {
			topics[name] = of
		}
	}
	for text, p := range w.patterns {
		if now.Sub(p.lastUsed) < watchTTL {
			patterns[text] = p
		}
	}
	if w.topics, w.patterns = topics, patterns; len(patterns) == 0 {
		w.listed, w.listedAt = nil, time.Time{}
	}
}

// recordExistence notes whether the upstream has a topic.
func (w *watches) recordExistence(name string, exists bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if of := w.topics[name]; of != nil {
		if of.missingAt = (time.Time{}); !exists {
			of.missingAt = time.Now()
		}
	}
}

// Matching gives the topics whose whole name matches a pattern, sorted, and has them kept up to date. It never blocks. Callers must
// not change the names.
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
		w.nextListAt = time.Time{} // its topics may have been created a moment ago
	}
	p.lastUsed = now
	if !w.listing && !now.Before(w.nextListAt) {
		w.listing, w.nextListAt = true, now.Add(listInterval)
		go c.listTopics()
	}
	return p.names, now.Sub(p.listedAt) < maxCertainAge
}

// listTopics requests all topics, and has each pattern matched by itself: a slow one delays no other.
func (c *Client) listTopics() {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = nil
	requested := time.Now()
	resp, err := c.metadata(context.Background(), req) // which has a limit of its own, and ends with the client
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
	if w.listing = false; err != nil {
		return
	}
	if names = slices.Compact(names); !slices.Equal(names, w.listed) {
		w.listed = names
	}
	w.listedAt = requested
	for text, p := range w.patterns {
		if !p.matching {
			p.matching = true
			go c.matchPattern(text, p, w.listed, w.listedAt, resp)
		}
	}
}

// matchPattern finds a pattern's topics in a list, and keeps what the upstream has said of them.
func (c *Client) matchPattern(text string, p *patternWatch, listed []string, at time.Time, resp *kmsg.MetadataResponse) {
	if p.re == nil {
		if p.re, _ = regexp.Compile(text); p.re != nil { // the coordinator has checked it
			p.re.Longest() // so a match of the whole name is found if there is one
		}
	}
	var names []string
	for _, name := range listed {
		_, before := slices.BinarySearch(p.candidates, name)
		_, matches := slices.BinarySearch(p.names, name)
		if !before && p.re != nil {
			at := p.re.FindStringIndex(name)
			matches = at != nil && at[0] == 0 && at[1] == len(name)
		}
		if matches {
			names = append(names, name)
		}
	}
	c.storeTopics(context.Background(), resp, at, func(t *kmsg.MetadataResponseTopic) (matches bool) {
		if t.Topic != nil {
			_, matches = slices.BinarySearch(names, *t.Topic)
		}
		return matches
	})
	c.watches.mu.Lock()
	defer c.watches.mu.Unlock()
	p.matching, p.candidates, p.names, p.listedAt = false, listed, names, at
}

// racksOf gives the racks of each partition's replicas, nil if no broker has one. Equal lists are shared.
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
