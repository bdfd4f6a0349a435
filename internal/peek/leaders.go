package peek

import (
	"cmp"
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/slowlock"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// staleAfter is the age from which a topic's leaders are blamed for a failed read. It bounds the Metadata requests
// while many partitions fail.
const staleAfter = time.Second

// Leaders remembers the leaders of topics, because Metadata has all partitions of a topic, and a read needs one. It is
// safe for concurrent use, and its zero value is ready.
type Leaders struct {
	mu     slowlock.Mutex // held during a request, so that concurrent reads share it
	topics map[string]*topicLeaders
}

type topicLeaders struct {
	id        [16]byte
	brokers   map[int32]int32 // by partition; negative without a leader
	fetchedAt time.Time
}

// of returns a topic's leaders.
func (l *Leaders) of(ctx context.Context, client Client, name string) (*topicLeaders, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if known := l.topics[name]; known != nil {
		return known, nil
	}

	req := &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &name}}}
	resp, err := req.RequestWith(ctx, client)
	if err != nil || len(resp.Topics) != 1 {
		return nil, cmp.Or[error](err, kerr.UnknownServerError)
	}
	topic := &resp.Topics[0]
	if err := kerr.ErrorForCode(topic.ErrorCode); err != nil {
		return nil, err
	}

	found := &topicLeaders{id: topic.TopicID, brokers: map[int32]int32{}, fetchedAt: time.Now()}
	for _, p := range topic.Partitions {
		found.brokers[p.Partition] = p.Leader
	}
	if l.topics == nil {
		l.topics = map[string]*topicLeaders{}
	}
	l.topics[name] = found
	return found, nil
}

// forget drops a topic's leaders, unless newer ones have replaced them.
func (l *Leaders) forget(name string, stale *topicLeaders) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.topics[name] == stale {
		delete(l.topics, name)
	}
}
