package lag

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxLoggedTopics limits the number of topics named in one log line.
const maxLoggedTopics = 5

var errNoTopic = errors.New("the topic does not exist upstream, or ACLs hide it from the sidecar")

// pollFailures tracks the topics whose log offsets could not be fetched because a broker is down, a partition has no
// leader, or the topic is gone. The lag of other topics is still updated.
type pollFailures struct {
	byTopic map[string]error // errors of the current poll
	logged  map[string]bool  // topics logged since the last fully successful poll

	beganInOutage bool // the current poll began while the upstream cluster was unreachable
}

func (s *pollFailures) add(topic string, err error) error {
	if s.byTopic == nil {
		s.byTopic = map[string]error{}
	}
	s.byTopic[topic] = cmp.Or(s.byTopic[topic], err)
	return err
}

// checkResponse records the partitions that failed or are absent from a response, and returns an error only if none
// succeeded. err is the request's error, which does not identify the failed broker's partitions.
func (s *pollFailures) checkResponse(req *kmsg.ListOffsetsRequest, listed *kmsg.ListOffsetsResponse, err error) error {
	succeeded := map[TopicPartition]struct{}{}
	if listed != nil {
		for _, t := range listed.Topics {
			for _, p := range t.Partitions {
				if partitionErr := kerr.ErrorForCode(p.ErrorCode); partitionErr != nil {
					err = cmp.Or(err, s.add(t.Topic, fmt.Errorf("partition %d: %w", p.Partition, partitionErr)))
					continue
				}
				succeeded[TopicPartition{t.Topic, p.Partition}] = struct{}{}
			}
		}
	}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			if _, ok := succeeded[TopicPartition{t.Topic, p.Partition}]; !ok && err != nil {
				_ = s.add(t.Topic, fmt.Errorf("partition %d: %w", p.Partition, err))
			}
		}
	}
	if len(succeeded) > 0 {
		return nil
	}
	return err
}

// logFailures logs when polling starts to fail for a topic, and when it has recovered for all topics.
func (l *Poller) logFailures(err error) {
	logger, s := l.logger, &l.failures
	failed := s.byTopic
	if s.byTopic = nil; errors.Is(err, context.Canceled) {
		return
	}
	names := slices.Sorted(maps.Keys(failed))
	if len(names) == 0 && err == nil {
		if l.failureLogged && !l.isUnreachable() { // a poll without topics succeeds even in an outage
			l.failureLogged, s.logged = false, nil
			logger.Info("upstream log offsets are available again")
		}
		return
	}
	if s.beganInOutage || l.isUnreachable() {
		return
	}
	if l.failureLogged && !slices.ContainsFunc(names, func(name string) bool { return !s.logged[name] }) {
		return
	}
	if s.logged == nil {
		s.logged = map[string]bool{}
	}
	l.failureLogged = true
	for _, name := range names {
		if !s.logged[name] {
			err = cmp.Or(err, failed[name])
		}
		s.logged[name] = true
	}
	text := strings.Join(names[:min(len(names), maxLoggedTopics)], ", ")
	if more := len(names) - maxLoggedTopics; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	logger.Warn("cannot fetch upstream log offsets; lag is stale or missing", "topics", text, "err", err)
}

func (l *Poller) isUnreachable() bool { return l.config.Unreachable != nil && l.config.Unreachable() }

// missingTopics is the set of topics that do not exist upstream or are hidden by ACLs.
type missingTopics map[string]bool

// missingTopics returns the topics that the last poll found missing. Topics that failed for other reasons, such as a
// broker being down, may well exist and are not included.
func (s *pollFailures) missingTopics() *missingTopics {
	all := missingTopics{}
	for topic, err := range s.byTopic {
		if errors.Is(err, errNoTopic) {
			all[topic] = true
		}
	}
	return &all
}
