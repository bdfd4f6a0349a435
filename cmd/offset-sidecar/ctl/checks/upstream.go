package checks

import (
	"context"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Values of brokerInfo.versions besides Kafka versions.
const (
	redpanda       = "Redpanda"
	unknownVersion = "unknown"
)

// kafkaVersion matches the guesses of kversion that identify a version, or one newer than it knows. Its other guesses,
// such as "between v0.11.0 and v1.0", only mean that the broker lacks some old request.
var kafkaVersion = regexp.MustCompile(`^(v\d|at least v([4-9]|\d\d))`)

// brokerInfo is what a cluster's API versions and id reveal.
type brokerInfo struct {
	versions         []string // distinct and sorted: "v4.3", redpanda or unknownVersion
	consumerProtocol bool     // it serves KIP-848
	topicIDs         bool     // its Metadata responses can carry topic ids (KIP-516)
}

func (b brokerInfo) version() string { return strings.Join(b.versions, ", ") }

// fetchBrokerInfo requests the API versions of all brokers.
func fetchBrokerInfo(ctx context.Context, k *remote.Kafka) (info brokerInfo, err error) {
	cluster, err := k.BrokerMetadata(ctx)
	if err != nil {
		return info, k.WrapErr("listing brokers", err)
	}
	brokers, err := k.ApiVersions(ctx)
	if err != nil {
		return info, k.WrapErr("requesting API versions", err)
	}
	versions := map[string]bool{}
	for _, b := range brokers {
		if b.Err != nil {
			continue
		}
		switch guess := b.VersionGuess(); {
		case lookup.IsRedpanda(&cluster.Cluster):
			versions[redpanda] = true
		case kafkaVersion.MatchString(guess):
			versions[guess] = true
		default:
			versions[unknownVersion] = true
		}
		_, info.consumerProtocol = b.KeyMaxVersion(int16(kmsg.ConsumerGroupHeartbeat))
		metadata, _ := b.KeyMaxVersion(int16(kmsg.Metadata))
		info.topicIDs = metadata >= 10
	}
	info.versions = slices.Sorted(maps.Keys(versions))
	return info, nil
}

// productName turns the result of brokerInfo.version into a name for a sentence.
func productName(version string) string {
	switch version {
	case redpanda:
		return version
	case unknownVersion, "":
		return "a Kafka-compatible broker of unknown version"
	}
	return "Kafka " + strings.ReplaceAll(version, "v", "")
}

// groupAccess is the result of checking the login's ACLs on groups.
type groupAccess struct {
	readable, denied []string                           // sorted, by whether the login has the Read ACL
	described        []kmsg.DescribeGroupsResponseGroup // omits groups without the Describe ACL
	requestErr       error                              // why a coordinator has not responded
	err              error                              // that, or an error code other than a denial
}

// checkGroupAccess checks the ACLs on groups, which need not exist.
func checkGroupAccess(ctx context.Context, k *remote.Kafka, ids ...string) (a groupAccess) {
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups, req.IncludeAuthorizedOperations = slices.Compact(slices.Sorted(slices.Values(ids))), true
	for _, shard := range k.Raw.RequestSharded(ctx, req) {
		if errors.Is(shard.Err, kerr.GroupAuthorizationFailed) { // by FindCoordinator
			a.denied = append(a.denied, shard.Req.(*kmsg.DescribeGroupsRequest).Groups...)
			continue
		} else if shard.Err != nil {
			a.requestErr, a.err = shard.Err, shard.Err
			continue
		}
		for _, g := range shard.Resp.(*kmsg.DescribeGroupsResponse).Groups {
			switch code := kerr.ErrorForCode(g.ErrorCode); {
			case errors.Is(code, kerr.GroupAuthorizationFailed):
				a.denied = append(a.denied, g.Group)
				continue
			case lookup.LacksRead(g.AuthorizedOperations):
				a.denied = append(a.denied, g.Group)
			case code == nil, errors.Is(code, kerr.GroupIDNotFound):
				a.readable = append(a.readable, g.Group)
			default:
				a.err = code
			}
			a.described = append(a.described, g)
		}
	}
	slices.Sort(a.readable)
	slices.Sort(a.denied)
	return a
}

// unreadableTopics returns the sorted names of the topics on which the login is known to lack the Read ACL.
func unreadableTopics(topics kadm.TopicDetails) (denied []string) {
	for _, t := range topics.Sorted() {
		lacksRead := len(t.AuthorizedOperations) > 0 && !slices.Contains(t.AuthorizedOperations, kmsg.ACLOperationRead)
		if lacksRead || errors.Is(t.Err, kerr.TopicAuthorizationFailed) {
			denied = append(denied, t.Topic)
		}
	}
	return denied
}
