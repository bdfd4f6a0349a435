//go:build !race

package repocheck

// guaranteeTests has the tests of each row in docs/guarantees.md, by the row's first sentence. .ci/run must always run
// at least one of them.
var guaranteeTests = map[string][]string{
	"No acknowledged commit is lost.": {
		"TestAcknowledgedCommitSurvivesCrashesAndALostDisk",
		"TestNothingAcknowledgedIsLost",
	},
	"An offset fetch sees every earlier commit.": {
		"TestHistoryIsLinearizableUnderKills",
	},
	"No record is skipped.": {
		"TestNoRecordIsSkippedWhileKafkaWithholdsTheOffsets",
		"TestNoRecordIsSkippedWhenEveryDiskIsLost",
		"TestMigrationsSkipNoRecordAndShareNoPartition",
		"TestClusterAges",
		"TestGroupWithoutItsACLIsRefused",
		"TestGroupsResumeAfterTotalLoss",
		"TestUpstreamOutageInEachMigrationPhase",
	},
	"A partition has one consumer, also during a migration.": {
		"TestMigrationsSkipNoRecordAndShareNoPartition",
		"TestDirectConsumerSharesNoPartitionWithTheSidecarsConsumers",
		"TestFleetMigratesWithoutDowntime",
	},
	"A failover causes no rebalance and no error for the other sidecars' clients.": {
		"TestFailoverIsHiddenFromTheOtherSidecarsClients",
		"TestTheActiveSidecarIsKilledWithoutRebalance",
	},
	"A consumer keeps its partitions when its sidecar restarts.": {
		"TestConsumerKeepsItsPartitionsAcrossRestartsOfItsSidecar",
		"TestMemberKeepsItsPartitionsWhenItsSidecarRestarts",
	},
	"Transactions process each record exactly once.": {
		"TestClientsCopyExactlyOnce",
	},
	"An offset reset made in Kafka is kept.": {
		"TestGroupResumesAtAResetMadeInKafka",
		"TestAssignConsumerSeesResetsMadeInKafka",
		"TestResetInKafkaIsKept",
	},
	"Running groups commit and rebalance while Kafka is down.": {
		"TestGroupCommitsAndRebalancesWhileKafkaIsDown",
		"TestGroupsAreServedWhileUpstreamIsDown",
	},
	"Produce and fetch work while the sidecars have no quorum.": {
		"TestProduceAndFetchWorkWithoutAQuorum",
		"TestTwoSidecarsLoseNoCommitWhenOneFails",
	},
	"After any loss, the sidecars form one cluster again.": {
		"TestSidecarsFormOneClusterAfterAnyLoss",
		"TestDiskReturnsAfterReplacements",
		"TestSuspendedFirstSidecarJoinsTheOthers",
	},
	"Seeks and pauses survive a failover.": {
		"TestLiveSeekContinuesAfterAFailover",
		"TestLateCommitDoesNotUndoASeekAfterAFailover",
		"TestPausesAndTheirSeeksOutlastFailovers",
		"TestSeekAndPauseSurviveFailures",
	},
	"No stale commit ends the replay of a live rewind.": {
		"TestStaleCommitNeverEndsAReplay",
		"TestIncidents",
		"TestRewindDuringHang",
		"TestPekkoReplaysAllOfALongRewindThroughARebalance",
		"TestApplicationThatHangsDuringARewindSkipsNothing",
	},
	"A replay keeps its progress through a restart or a rebalance.": {
		"TestReplaySendsEachMailOnce",
		"TestRewindBetweenRebalances",
		"TestReplayKeepsItsProgress",
	},
	"A `groups` command that exits with 0 has made its whole change, and Kafka has it.": {
		"TestChangeSucceedsOnlyOnceKafkaHasIt",
		"TestToolsChangeIsInKafkaWhenItIsAcknowledged",
	},
	"A pause skips no record.": {
		"TestTimedPauseSkipsNoRecord",
		"TestPauseSkipsNoRecordInPartitionsWithoutAnOffset",
		"TestPauseSkipsNoRecordIfTheBeginningIsUnknown",
		"TestCommandsSkipNothingInPartitionsThatTheyDoNotName",
		"TestPauseSkipsNoRecordAfterEveryDiskIsLost",
		"TestPauseSkipsNothingInQuietPartition",
	},
	"A rate limit skips no record, and survives failovers, restarts and rollouts.": {
		"TestRateLimitHoldsAndSkipsNoRecord",
		"TestRateLimitSurvivesFailoversRestartsAndRollouts",
		"TestLimitedIncidents",
	},
	"A release's range has every record that only it has processed.": {
		"TestCanaryIsRepairedExactly",
		"TestReleases",
		"TestBadCanaryIsRepairedExactly",
	},
	"Losing all canaries at once costs no quorum.": {
		"TestLosingTwoCanariesAtOnceCostsNoQuorum",
	},
	"A rollout or failover keeps the commit history.": {
		"TestHistoryIsTheSameAfterFailoversAndRollouts",
		"TestClusterAges",
		"TestRolloutKeepsHistory",
	},
	"A partition's first commit and an application's own rewind survive the loss of every disk.": {
		"TestFirstCommitAndOwnRewindOutlastEveryDisk",
	},
	"A pause survives the loss of every disk.": {
		"TestSidecarsNeedOnlyTheirOwnNames",
		"TestPauseAndResumeOutlastEveryDisk",
		"TestPauseSurvivesLossOfEveryDisk",
	},
}
