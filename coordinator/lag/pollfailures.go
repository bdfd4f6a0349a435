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
	logged  map[string]bool  // topics logged since the last fully successful poll; nil if no failure was

	beganInOutage bool // the current poll began while the upstream cluster was unreachable
}

func (f *pollFailures) add(topic string, err error) {
	if f.byTopic == nil {
		f.byTopic = map[string]error{}
	}
	f.byTopic[topic] = cmp.Or(f.byTopic[topic], err)
}

// checkResponse records the partitions that failed or are absent from a response, and returns an error only if none
// succeeded. err is the request's error, which does not identify the failed broker's partitions.
func (f *pollFailures) checkResponse(req *kmsg.ListOffsetsRequest, listed *kmsg.ListOffsetsResponse, err error) error {
	succeeded := map[TopicPartition]struct{}{}
	if listed != nil {
		for _, t := range listed.Topics {
			for _, p := range t.Partitions {
				if partitionErr := kerr.ErrorForCode(p.ErrorCode); partitionErr != nil {
					partitionErr = fmt.Errorf("partition %d: %w", p.Partition, partitionErr)
					f.add(t.Topic, partitionErr)
					err = cmp.Or(err, partitionErr)
					continue
				}
				succeeded[TopicPartition{t.Topic, p.Partition}] = struct{}{}
			}
		}
	}

	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			if _, ok := succeeded[TopicPartition{t.Topic, p.Partition}]; !ok && err != nil {
				f.add(t.Topic, fmt.Errorf("partition %d: %w", p.Partition, err))
			}
		}
	}

	if len(succeeded) > 0 {
		return nil
	}
	return err
}

// logFailures logs when polling starts to fail for a topic, and when it has recovered for all topics.
func (s *Scanner) logFailures(err error) {
	failures := &s.failures
	failed := failures.byTopic
	failures.byTopic = nil

	// An outage is logged elsewhere. A poll without topics succeeds even then, which is no recovery.
	if errors.Is(err, context.Canceled) || s.isUnreachable() {
		return
	}

	wasLogged := failures.logged != nil
	if len(failed) == 0 && err == nil {
		if wasLogged {
			s.logger.Info("upstream log offsets are available again")
		}
		failures.logged = nil
		return
	}

	names := slices.Sorted(maps.Keys(failed))
	hasNewTopic := slices.ContainsFunc(names, func(name string) bool { return !failures.logged[name] })
	isRepeat := wasLogged && !hasNewTopic
	if isRepeat || failures.beganInOutage {
		return
	}

	if !wasLogged {
		failures.logged = map[string]bool{}
	}
	for _, name := range names {
		if !failures.logged[name] {
			err = cmp.Or(err, failed[name])
		}
		failures.logged[name] = true
	}

	text := strings.Join(names[:min(len(names), maxLoggedTopics)], ", ")
	if more := len(names) - maxLoggedTopics; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	s.logger.Warn("cannot fetch upstream log offsets; lag is stale or missing", "topics", text, "err", err)
}

func (s *Scanner) isUnreachable() bool { return s.config.Unreachable != nil && s.config.Unreachable() }

// missingTopics returns the topics that the last poll found missing. Topics that failed for other reasons, such as a
// broker being down, may well exist and are not included.
func (f *pollFailures) missingTopics() map[string]bool {
	all := map[string]bool{}
	for topic, err := range f.byTopic {
		if errors.Is(err, errNoTopic) {
			all[topic] = true
		}
	}
	return all
}
