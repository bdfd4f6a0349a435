package quirks

import (
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// librdkafka times out a KIP-848 heartbeat after one heartbeat interval, and drops its connection. Seen in 2.16.
const (
	// MaxHeartbeatWait limits how long a heartbeat waits for an import or a migration. Test: lapse.txt.
	MaxHeartbeatWait = time.Second
	// MigrationIntervalMillis is the longest heartbeat interval during a migration. It must exceed MaxHeartbeatWait.
	MigrationIntervalMillis = 2000
)

// AutoCommitDelay is how long librdkafka takes to commit what the application has polled: auto.commit.interval.ms plus
// a margin. It gives no reason when it leaves, so a poll timeout is inferred from its commits. Seen in 2.16.
const AutoCommitDelay = 6 * time.Second

// IsPollTimeout reports whether the Java client gives this reason for leaving when its application has exceeded
// max.poll.interval.ms (AbstractCoordinator.HeartbeatThread). Seen in 4.3.
func IsPollTimeout(reason string) bool { return strings.Contains(reason, "poll timeout") }

// IsLibrdkafka reports whether the client is librdkafka or one of its bindings. It is always offered
// ConsumerGroupHeartbeat: it reports an error response at once, but waits forever if the request is not advertised.
// Seen in 2.16. Test: TestRejectedHeartbeatIsAdvertisedToLibrdkafka.
func IsLibrdkafka(req *kmsg.ApiVersionsRequest) bool {
	name := strings.ToLower(req.ClientSoftwareName)
	return strings.Contains(name, "rdkafka") || strings.HasPrefix(name, "confluent-kafka")
}

// AdvertisesVersion0 reports whether a request is advertised from version 0 even if that version is rejected.
//
//   - Produce: old librdkafka would turn compression off (KAFKA-18659; versions unknown). Test: TestAdvertisedVersions.
//   - SaslHandshake: librdkafka would not send v1. Seen in 2.0.2, 2.10.1 and 2.11.0, but not in 2.16.
//     Test: TestSaslHandshakeV0IsAdvertisedAndRejected.
func AdvertisesVersion0(key int16) bool {
	return key == kmsg.Produce.Int16() || key == kmsg.SASLHandshake.Int16()
}

// TimesOutAsLoading reports whether a request that times out gets COORDINATOR_LOAD_IN_PROGRESS instead of Kafka's
// NOT_COORDINATOR, after which librdkafka's consumer never starts the partitions and its admin client crashes
// (rd_kafka_handle_OffsetFetch). Seen in 2.16. Fetches before v7 that name their topics keep Kafka's error, for older
// clients. Test: TestOffsetFetchTimeoutCodeDependsOnVersionAndTopics.
func TimesOutAsLoading(req kmsg.Request) bool {
	fetch, ok := req.(*kmsg.OffsetFetchRequest)
	if !ok {
		return false
	}
	fetchesAllTopics := fetch.Version >= 2 && fetch.Topics == nil
	return fetch.Version >= 7 || fetchesAllTopics
}

// IgnoresGroupError reports whether the sender may be aiokafka, which reads only the errors of partitions. It takes a
// response without partitions for "no offsets", and uses auto.offset.reset. Seen in 0.14.
// Test: TestResetInKafkaIsKeptThroughAnOutage.
func IgnoresGroupError(req *kmsg.OffsetFetchRequest) bool { return req.Version <= 3 }

// RetriesOnlyNotCoordinator reports whether NOT_COORDINATOR is the only error for req that all clients retry silently.
// sarama up to 1.60 returns COORDINATOR_NOT_AVAILABLE to the application, and librdkafka (seen in 2.16) reports
// COORDINATOR_LOAD_IN_PROGRESS. Test: TestGroupKeepsItsOffsetsWhateverUpstreamResponds.
func RetriesOnlyNotCoordinator(req kmsg.Request) bool { return req.Key() == kmsg.JoinGroup.Int16() }

// JoinBackoff is the minimum delay before a joining KIP-848, share or streams member gets COORDINATOR_LOAD_IN_PROGRESS.
// Java resends that heartbeat at once, about a thousand times a second. Seen in 4.3.
// Test: TestOnlyARetriableErrorForAJoiningHeartbeatIsDelayed.
const JoinBackoff = 250 * time.Millisecond

// ExitsOnLoading reports whether the sender may be a Java producer up to 2.0, for which COORDINATOR_LOAD_IN_PROGRESS is
// fatal (KAFKA-7296). Test: TestOldProducerIsNotToldThatTheCoordinatorIsLoading.
func ExitsOnLoading(req *kmsg.TxnOffsetCommitRequest) bool { return req.Version < 2 }

// HidesFeature reports whether a feature is left out of an ApiVersions response. Java clients from before ApiVersions
// v4 fail on a minimum of 0 (KAFKA-17011). Test: TestFeaturesThatAreNotServedAreHidden.
func HidesFeature(f kmsg.ApiVersionsResponseSupportedFeature, responseVersion int16) bool {
	return f.MinVersion == 0 && responseVersion < 4
}

// AsksByID reports whether t is requested by id. With an id, Java sends an empty name and other clients send null.
// Seen in 4.3. Test: TestMetadataByIDIsDowngradedForOldBrokers.
func AsksByID(t *kmsg.MetadataRequestTopic) bool {
	if t.Topic == nil {
		return true
	}
	return *t.Topic == "" && t.TopicID != [16]byte{}
}

// ForcesRebalance reports whether a join's reason is that of Java's enforceRebalance (seen in 4.3) or franz-go's
// ForceRebalance (seen in 1.22). Nothing else distinguishes such a join from a reconnect. Test: sidecar-restart.txt.
//
// Both send the reason only on the first attempt to join, and Java only from 3.2 and without a custom reason.
func ForcesRebalance(reason string) bool {
	return strings.Contains(reason, "enforced by user") || strings.Contains(reason, "ForceRebalance")
}

// StreamsAssignor is the protocol name in the joins of Kafka Streams. Seen in 4.3.
const StreamsAssignor = "stream"

// RejoinWait is how long a group assigns no partitions after a command has removed all its members (see
// [Framework.ChecksAssignment]). A removed member keeps reading until its next heartbeat, by default within 3 s.
const RejoinWait = 4 * time.Second

// IsStreamsClient reports whether a client id is that of Kafka Streams, whose members exit without leaving in order to
// keep their place. Seen in 4.3. Test: TestStreamsIsRecognizedByClientID.
func IsStreamsClient(clientID string) bool { return strings.Contains(clientID, "-StreamThread-") }

// EmptyAssignment returns an assignment without partitions that the members of a protocol can decode. Kafka Streams
// requires an AssignmentInfo. Seen in 4.3. Test: TestStreamsSurvivesAdoptAndHandover.
func EmptyAssignment(protocol string) []byte {
	var empty kmsg.ConsumerMemberAssignment
	if protocol == StreamsAssignor {
		empty.UserData = []byte{0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0} // version 1, no active tasks, no standby tasks
	}
	return empty.AppendTo(nil)
}

// DecodeAssignment decodes a ConsumerProtocolAssignment, including one that ends before its user data, as pykafka's do
// (seen in 2.8). Test: TestAssignmentWithoutUserDataIsDecoded.
func DecodeAssignment(b []byte) (a kmsg.ConsumerMemberAssignment, ok bool) {
	ok = a.ReadFrom(b) == nil || a.ReadFrom(kbin.AppendNullableBytes(slices.Clip(b), nil)) == nil
	return a, ok
}
