// Package quirks holds the workarounds for particular Kafka clients. "Seen in" names the version that the sidecar is
// tested with; others may need the workaround too.
//
// Frameworks that need more from a pause or a live seek than their client does are rows of the table in frameworks.go.
//
// The following workarounds depend on their caller's state, so they are implemented and explained there.
//
// librdkafka, seen in 2.16 unless noted:
//
//	proxy.expectOffsetCommit           since 2.10, a producer waits for a coordinator that it has discarded
//	proxy.rewrite                      2.13 never recovers from Metadata without brokers
//	proxy.downgradeMetadata            needs Metadata v12, as Java does; takes an omitted topic for deleted
//	proxy.awaitUpstream                takes any topic error for an unknown topic
//	proxy.coordinatorOf                needs FindCoordinator to agree with Metadata, as franz-go does
//	coordinator.lookUpTopics           times out a KIP-848 join after one heartbeat interval
//	group.Delivery                     does not recover from a lost assignment
//	group.mayUsePreviousEpoch          omits its partitions after a timeout
//	ownership.rejectForOthers          retries COORDINATOR_LOAD_IN_PROGRESS within the first attempt's timeout
//	ownership.WaitForMigration         the same
//	ownership.addsTransactionalMember  hangs if it must revoke partitions while its offset fetch fails
//	router.makeDenialRetriable         never repeats an offset fetch after an authorization error
//	topic.placement                    takes a topic without partitions for an unknown one, as sarama does
//
// Java, seen in 4.3:
//
//	proxy.unsupported                  few errors stop a transactional producer, also in librdkafka and franz-go
//	group.consumerGroupFor             GROUP_ID_NOT_FOUND is fatal
//	router.rejoinIfGroupMissing        the same
//	group.validateFetch                committed() throws UNKNOWN_MEMBER_ID instead of rejoining
//	group.fetchGroup                   retries COORDINATOR_LOAD_IN_PROGRESS for a group, but not for a partition
//	group.exceededPollInterval         reports a poll timeout only in the text of its reason for leaving
//	report.retriesCommit               keeps committing to a missing partition instead of rejoining
//	topic.splitLogDirs                 takes a response without directories for an authorization failure
//	devkafka.kafkaVersions             cannot parse kfake's null arrays
//
// franz-go, seen in 1.22:
//
//	proxy.versionInfo                  falls back to the classic protocol only if its first heartbeat is rejected
//	proxy.lookUpSubscription           the same
//	proxy.respondNotCoordinator        looks for a new coordinator only after NOT_COORDINATOR or a failed connect
//	group.replaceStatic                a static leader rejoins to force a rebalance
//	router.revokeIfUnknown             keeps its partitions after UNKNOWN_MEMBER_ID
//
// Others, with the version in which each was seen:
//
//	proxy.awaitUpstream                sarama 1.61, kafkajs 2.2 and franz-go queue group requests behind Metadata
//	group/resume.go                    kafka-go 0.4.51 forgets its member id when its sidecar restarts
//	group.classifyCommit               kafka-go 0.4.51 and aiokafka 0.14 commit for partitions that they have lost
//	group/seek_revocation.go           kafka-python 3.0 may discard a SyncGroup response
//	group.Assignment                   kafka-python 3.0 lists topics without partitions
//	group.fencesCommit                 aiokafka 0.14 commits without a generation after it was removed
package quirks
