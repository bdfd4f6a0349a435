package mirror

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The marker and the saved pauses are committed offsets, and Kafka accepts one only for an existing topic that the login
// may read. So they name the sidecars' own topic, which has the name of their group and is created if it is missing.
// Where the upstream cluster allows no such topic, they name one of the application's.

// createTimeout limits how long creating the topic can delay the lease.
const createTimeout = 5 * time.Second

func (m *Mirror) isOwnTopic(topic string) bool { return strings.HasPrefix(topic, m.OwnGroup()) }

// findOwnTopic returns the sidecars' own topic, or "" if they cannot have one. id is their own group. As in an election,
// ACLs may allow only the name without a scope.
func (m *Mirror) findOwnTopic(ctx context.Context, id string) (string, error) {
	for _, topic := range slices.Compact([]string{id, m.OwnGroup()}) {
		access, err := lookUpTopics(ctx, m.upstream, topic)
		switch {
		case err != nil:
			return "", err
		case access[topic] == readable, access[topic] == missing && m.createTopic(ctx, topic):
			return topic, nil
		}
	}
	return "", nil
}

// createTopic reports whether it has created a topic.
func (m *Mirror) createTopic(ctx context.Context, topic string) bool {
	if m.Config.CreateTopic == nil {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, createTimeout)
	defer cancel()
	err := m.Config.CreateTopic(ctx, topic)
	if err != nil {
		m.logger.Debug("failed to create the sidecars' own topic", "topic", topic, "err", err)
	}
	return err == nil
}

// topicAccess is whether the login can commit offsets in a topic.
type topicAccess uint8

const (
	readable topicAccess = iota
	missing              // it could, if the topic existed
	denied
)

// lookUpTopics returns the login's access to each of the topics.
func lookUpTopics(ctx context.Context, upstream api.Requester, topics ...string) (map[string]topicAccess, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.IncludeTopicAuthorizedOperations = true
	for _, topic := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	}
	response, err := upstream.Request(ctx, req)
	if err != nil {
		return nil, err
	}

	access := map[string]topicAccess{}
	for _, t := range response.(*kmsg.MetadataResponse).Topics {
		switch {
		case t.Topic == nil:
		case t.ErrorCode == kerr.TopicAuthorizationFailed.Code, lookup.LacksRead(t.AuthorizedOperations):
			access[*t.Topic] = denied
		case t.ErrorCode == kerr.UnknownTopicOrPartition.Code, t.ErrorCode == kerr.InvalidTopicException.Code:
			access[*t.Topic] = missing
		}
	}
	return access, nil
}

// isTopicUnusable reports whether a commit has failed because of the topic that it names.
func isTopicUnusable(err error) bool {
	return errors.Is(err, kerr.UnknownTopicOrPartition) || errors.Is(err, kerr.TopicAuthorizationFailed)
}

// lookUpLogEnd returns the end of a topic's first partition. As the offset of one of the sidecars' own groups, it shows
// lag monitors a group that keeps up. The lookup gives up soon, because another broker may lead that partition.
func (m *Mirror) lookUpLogEnd(ctx context.Context, topic string) (end int64, found bool) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()

	end, err := listoffsets.One(ctx, m.upstream, topic, 0, listoffsets.Latest)
	return max(end, 0), err == nil
}
