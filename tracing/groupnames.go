package tracing

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/health"
)

// Families lists the tools whose consumer group metric names can be emulated, for existing dashboards and alerts. None
// is exported unasked: where that tool runs too, a sum over its series would count each group twice.
var Families = []string{otelCollector, kafkaExporter, kminion, burrow, lagExporter}

const (
	otelCollector = "otel_collector" // the OpenTelemetry Collector's Kafka receiver
	kafkaExporter = "kafka_exporter"
	kminion       = "kminion"
	burrow        = "burrow"
	lagExporter   = "lag_exporter"
)

// NeedsVerdicts reports whether any of the families exports a [health.Verdict].
func NeedsVerdicts(families []string) bool { return slices.Contains(families, burrow) }

// level is the granularity of a metric: what each of its samples describes.
type level uint8

const (
	perCluster level = iota
	perGroup
	perTopic     // a topic within a group
	perPartition // a partition within a group
	perTopicLog  // a topic, regardless of group
	perLogPartition
)

// groupLabel is a label name and a function that returns its value. Exactly one of text and number is set.
type groupLabel struct {
	name   string
	text   func(*row) string
	number func(*row) int64
}

func textLabel(name string, value func(*row) string) groupLabel {
	return groupLabel{name: name, text: value}
}
func numberLabel(name string, value func(*row) int64) groupLabel {
	return groupLabel{name: name, number: value}
}

func clusterName(r *row) string  { return r.cluster }
func groupName(r *row) string    { return r.group.Name }
func groupType(r *row) string    { return r.group.Type }
func groupState(r *row) string   { return r.group.State }
func statusName(r *row) string   { return r.group.Status.String() }
func protocol(r *row) string     { return r.group.Protocol }
func protocolType(r *row) string { return r.group.ProtocolType }
func node(r *row) int64          { return int64(r.group.Node) }
func topicName(r *row) string    { return r.topic.Name }
func partition(r *row) int64     { return int64(r.partition.Partition) }
func logName(r *row) string      { return r.log.Name }
func logPartition(r *row) int64  { return int64(r.logPartitionIndex) }

// ownerLabel returns a label function for a field of the member that a partition is assigned to. Like
// kafka-lag-exporter, it uses "unknown" for unassigned partitions.
func ownerLabel(field func(*health.Member) string) func(*row) string {
	return func(r *row) string {
		if r.partition.Owner < 0 {
			return "unknown"
		}
		return field(&r.group.Owners[r.partition.Owner])
	}
}

// Labels that several series share.
var (
	byGroup     = []groupLabel{textLabel("group", groupName)}
	byTopic     = []groupLabel{textLabel("group", groupName), textLabel("topic", topicName)}
	byPartition = []groupLabel{
		textLabel("group", groupName),
		textLabel("topic", topicName),
		numberLabel("partition", partition),
	}
	byLog = []groupLabel{textLabel("topic", logName), numberLabel("partition", logPartition)}

	exporterGroup     = []groupLabel{textLabel("consumergroup", groupName)}
	exporterTopic     = []groupLabel{textLabel("consumergroup", groupName), textLabel("topic", topicName)}
	exporterPartition = []groupLabel{
		textLabel("consumergroup", groupName),
		textLabel("topic", topicName),
		numberLabel("partition", partition),
	}

	minionGroup = []groupLabel{textLabel("group_id", groupName)}
	minionInfo  = []groupLabel{
		textLabel("group_id", groupName),
		textLabel("protocol", protocol),
		textLabel("protocol_type", protocolType),
		textLabel("state", groupState),
		numberLabel("coordinator_id", node),
	}
	minionTopic     = []groupLabel{textLabel("group_id", groupName), textLabel("topic_name", topicName)}
	minionPartition = []groupLabel{
		textLabel("group_id", groupName),
		textLabel("topic_name", topicName),
		numberLabel("partition_id", partition),
	}
	minionLog = []groupLabel{textLabel("topic_name", logName), numberLabel("partition_id", logPartition)}

	burrowGroup     = []groupLabel{textLabel("cluster", clusterName), textLabel("consumer_group", groupName)}
	burrowPartition = []groupLabel{
		textLabel("cluster", clusterName),
		textLabel("consumer_group", groupName),
		textLabel("topic", topicName),
		numberLabel("partition", partition),
	}
	burrowLog = []groupLabel{
		textLabel("cluster", clusterName),
		textLabel("topic", logName),
		numberLabel("partition", logPartition),
	}

	lagGroup = []groupLabel{textLabel("cluster_name", clusterName), textLabel("group", groupName)}
	lagTopic = []groupLabel{
		textLabel("cluster_name", clusterName),
		textLabel("group", groupName),
		textLabel("topic", topicName),
	}
	lagLog = []groupLabel{
		textLabel("cluster_name", clusterName),
		textLabel("topic", logName),
		numberLabel("partition", logPartition),
	}
	lagPartition = []groupLabel{
		textLabel("cluster_name", clusterName),
		textLabel("group", groupName),
		textLabel("topic", topicName),
		numberLabel("partition", partition),
		textLabel("member_host", ownerLabel(func(m *health.Member) string { return m.Host })),
		textLabel("consumer_id", ownerLabel(func(m *health.Member) string { return m.ID })),
		textLabel("client_id", ownerLabel(func(m *health.Member) string { return m.ClientID })),
	}
)

var noSample = math.NaN() // a value that omits the sample

// valueIf returns v if present is true, and noSample otherwise.
func valueIf(present bool, v float64) float64 {
	if present {
		return v
	}
	return noSample
}

func commits(r *row) float64       { return float64(r.group.Commits) }
func members(r *row) float64       { return float64(r.group.Members) }
func offset(r *row) float64        { return valueIf(r.partition.Offset >= 0, float64(r.partition.Offset)) }
func lag(r *row) float64           { return valueIf(r.partition.Lag >= 0, float64(r.partition.Lag)) }
func lagSeconds(r *row) float64    { return r.partition.Seconds }
func offsetSum(r *row) float64     { return valueIf(r.topic.Committed > 0, float64(r.topic.Offset)) }
func lagSum(r *row) float64        { return valueIf(r.topic.LagKnown, float64(r.topic.Lag)) }
func lagSecondsMax(r *row) float64 { return valueIf(r.topic.LagKnown, r.topic.SecondsMax) }
func logCount(r *row) float64      { return float64(r.log.Count) }

func logStart(r *row) float64 {
	start := r.log.Partitions[r.logPartitionIndex].Start
	return valueIf(start >= 0, float64(start))
}

func logEnd(r *row) float64 {
	end := r.log.Partitions[r.logPartitionIndex].End
	return valueIf(end >= 0, float64(end))
}

// offsetOrNone returns the committed offset, or -1 for a partition without one. It omits topics without any commits.
func offsetOrNone(r *row) float64 { return valueIf(r.topic.Committed > 0, float64(r.partition.Offset)) }

func lagOrNone(r *row) float64 {
	if r.partition.Offset < 0 {
		return valueIf(r.topic.Committed > 0, -1)
	}
	return lag(r)
}

// assignedOnly omits the samples of unassigned partitions, unless the group is empty.
func assignedOnly(value func(*row) float64) func(*row) float64 {
	return func(r *row) float64 { return valueIf(r.partition.Owner >= 0 || r.group.Members == 0, value(r)) }
}

// reduceTopics folds add over a group's topics whose lag is known. It omits the sample if there are none.
func reduceTopics(add func(sum float64, t *health.GroupTopic) float64) func(*row) float64 {
	return func(r *row) float64 {
		sum, known := 0.0, false
		for i := range r.group.Topics {
			if t := &r.group.Topics[i]; t.LagKnown {
				sum, known = add(sum, t), true
			}
		}
		return valueIf(known, sum)
	}
}

func groupStatus(r *row) float64 {
	number := r.group.StatusNumber()
	return valueIf(number != health.NoNumber, float64(number))
}

// statusHelp describes the values of offset_sidecar_group_status.
func statusHelp() string {
	names := map[int][]string{}
	for _, status := range health.Statuses {
		names[status.Number] = append(names[status.Number], status.Name)
	}
	var values []string
	for number := 0; names[number] != nil; number++ {
		values = append(values, fmt.Sprintf("%d: %s", number, strings.Join(names[number], " or ")))
	}
	return "Status of the group's worst partition, unless the group is in a crash loop. " + strings.Join(values, ", ") + "."
}

func addLag(sum float64, t *health.GroupTopic) float64 { return sum + float64(t.Lag) }

func partitionVerdict(r *row) float64 {
	return valueIf(r.partition.Verdict > 0, float64(r.partition.Verdict))
}

func groupVerdict(r *row) float64 {
	worst := health.Verdict(0)
	for i := range r.group.Topics {
		worst = max(worst, r.group.Topics[i].Verdict)
	}
	return valueIf(worst > 0, float64(worst))
}

// kindOf returns the kind of a group metric. Commit counts are counters and all others are gauges.
func kindOf(name string) kind {
	if strings.HasSuffix(name, "_commits_total") {
		return counter
	}
	return gauge
}

// groupSeries defines all consumer group metrics by their exported names. Those without a family are always exported.
var groupSeries = []struct {
	family string
	name   string
	level  level
	labels []groupLabel
	value  func(*row) float64
	help   string
}{
	{"", "offset_sidecar_group_state", perGroup, []groupLabel{textLabel("group", groupName), textLabel("state", groupState)}, func(*row) float64 { return 1 },
		"Always 1. The state label is the group's state."},
	{"", "offset_sidecar_group_type", perGroup, []groupLabel{textLabel("group", groupName), textLabel("type", groupType)}, func(r *row) float64 { return valueIf(r.group.Type != "", 1) },
		"Always 1. The type label is the group's protocol: classic or consumer."},
	{"", "offset_sidecar_group_members", perGroup, byGroup, members, "Members of the group."},
	{"", "offset_sidecar_group_health", perGroup, []groupLabel{textLabel("group", groupName), textLabel("status", statusName)}, func(r *row) float64 { return valueIf(r.group.Status != health.StatusUnknown, 1) },
		"Always 1. The status label is the group's status, which can also be crashing, refused or unmirrored."},
	{"", "offset_sidecar_group_status", perGroup, byGroup, groupStatus, statusHelp()},
	{"", "offset_sidecar_group_rate_limit", perGroup, byGroup, func(r *row) float64 { return valueIf(r.group.RateLimit > 0, float64(r.group.RateLimit)) },
		"Records per second to which an operator has limited the group. Absent without a limit."},
	{"", "offset_sidecar_group_unprotected", perGroup, byGroup, func(r *row) float64 { return valueIf(r.group.Unprotected, 1) },
		"1 if the group has members but no claim. A consumer that bypasses the sidecars could join the same group upstream."},
	{"", "offset_sidecar_group_commits_total", perGroup, byGroup, commits, "Offsets committed by the group since this sidecar became active, counted per partition."},
	{"", "offset_sidecar_group_offset", perPartition, byPartition, offset, "Committed offset of the group."},
	{"", "offset_sidecar_group_lag", perPartition, byPartition, lag, "Records between the committed offset and the end of the log, except deleted ones."},
	{"", "offset_sidecar_group_lag_seconds", perPartition, byPartition, lagSeconds,
		"Age of the first record after the committed offset, or 0 if there is none."},
	{"", "offset_sidecar_group_lag_sum", perTopic, byTopic, lagSum, "Total lag of the group across the topic's partitions."},
	{"", "offset_sidecar_group_lag_seconds_max", perTopic, byTopic, lagSecondsMax, "Maximum lag of the group across the topic's partitions, in seconds."},
	{"", "offset_sidecar_log_start_offset", perLogPartition, byLog, logStart, "Log start offset of the partition."},
	{"", "offset_sidecar_log_end_offset", perLogPartition, byLog, logEnd, "Log end offset of the partition."},

	{otelCollector, "kafka_consumer_group_members", perGroup, byGroup, members, "Count of members in the consumer group."},
	{otelCollector, "kafka_consumer_group_offset", perPartition, byPartition, offsetOrNone, "Committed offset of the consumer group, or -1 if there is none."},
	{otelCollector, "kafka_consumer_group_offset_sum", perTopic, byTopic, offsetSum, "Sum of the consumer group's committed offsets in the topic."},
	{otelCollector, "kafka_consumer_group_lag", perPartition, byPartition, lagOrNone, "Lag of the consumer group, or -1 if it has no committed offset."},
	{otelCollector, "kafka_consumer_group_lag_sum", perTopic, byTopic, lagSum, "Sum of the consumer group's lag in the topic."},

	{kafkaExporter, "kafka_consumergroup_members", perGroup, exporterGroup, members, "Members of the consumer group."},
	{kafkaExporter, "kafka_consumergroup_current_offset", perPartition, exporterPartition, offsetOrNone, "Committed offset of the consumer group, or -1 if there is none."},
	{kafkaExporter, "kafka_consumergroup_current_offset_sum", perTopic, exporterTopic, offsetSum, "Sum of the consumer group's committed offsets in the topic."},
	{kafkaExporter, "kafka_consumergroup_lag", perPartition, exporterPartition, lagOrNone, "Lag of the consumer group, or -1 if it has no committed offset."},
	{kafkaExporter, "kafka_consumergroup_lag_sum", perTopic, exporterTopic, lagSum, "Sum of the consumer group's lag in the topic."},
	{kafkaExporter, "kafka_topic_partitions", perTopicLog, byLog[:1], logCount, "Partitions of the topic."},
	{kafkaExporter, "kafka_topic_partition_current_offset", perLogPartition, byLog, logEnd, "Log end offset of the partition."},
	{kafkaExporter, "kafka_topic_partition_oldest_offset", perLogPartition, byLog, logStart, "Log start offset of the partition."},

	{kminion, "kminion_kafka_consumer_group_info", perGroup, minionInfo,
		func(r *row) float64 { return map[bool]float64{true: 1}[r.group.State == "Stable"] }, "1 if the consumer group is stable."},
	{kminion, "kminion_kafka_consumer_group_members", perGroup, minionGroup, members, "Members of the consumer group."},
	{kminion, "kminion_kafka_consumer_group_empty_members", perGroup, minionGroup, func(r *row) float64 { return valueIf(r.group.Idle > 0, float64(r.group.Idle)) }, "Members with no assigned partitions."},
	{kminion, "kminion_kafka_consumer_group_topic_members", perTopic, minionTopic, func(r *row) float64 { return valueIf(r.topic.Members > 0, float64(r.topic.Members)) }, "Members assigned partitions of the topic."},
	{kminion, "kminion_kafka_consumer_group_topic_assigned_partitions", perTopic, minionTopic, func(r *row) float64 { return valueIf(r.topic.Members > 0, float64(r.topic.Assigned)) }, "Partitions of the topic that are assigned to members."},
	{kminion, "kminion_kafka_consumer_group_topic_offset_sum", perTopic, minionTopic, offsetSum, "Sum of the consumer group's committed offsets in the topic."},
	{kminion, "kminion_kafka_consumer_group_topic_partition_lag", perPartition, minionPartition, lag, "Lag of the consumer group."},
	{kminion, "kminion_kafka_consumer_group_topic_lag", perTopic, minionTopic, lagSum, "Sum of the consumer group's lag in the topic."},
	{kminion, "kminion_kafka_consumer_group_offset_commits_total", perGroup, minionGroup, commits, "Offsets that the consumer group has committed."},
	{kminion, "kminion_kafka_topic_partition_low_water_mark", perLogPartition, minionLog, logStart, "Log start offset of the partition."},
	{kminion, "kminion_kafka_topic_partition_high_water_mark", perLogPartition, minionLog, logEnd, "Log end offset of the partition."},

	{burrow, "burrow_kafka_consumer_lag_total", perGroup, burrowGroup, reduceTopics(addLag), "Sum of the consumer group's lag."},
	{burrow, "burrow_kafka_consumer_status", perGroup, burrowGroup, groupVerdict, "Status of the consumer group. 1: OK, 2: lag is growing, 3: a partition is stopped, stalled or rewound."},
	{burrow, "burrow_kafka_consumer_partition_lag", perPartition, burrowPartition, lag, "Lag of the consumer group."},
	{burrow, "burrow_kafka_consumer_current_offset", perPartition, burrowPartition, offset, "Committed offset of the consumer group."},
	{burrow, "burrow_kafka_topic_partition_status", perPartition, burrowPartition, partitionVerdict, "Status of the partition. 1: OK, 2: lag is growing, 4: stopped, 5: stalled, 6: rewound."},
	{burrow, "burrow_kafka_topic_partition_offset", perLogPartition, burrowLog, logEnd, "Log end offset of the partition."},

	{lagExporter, "kafka_consumergroup_group_offset", perPartition, lagPartition, assignedOnly(offset), "Committed offset of the consumer group."},
	{lagExporter, "kafka_consumergroup_group_lag", perPartition, lagPartition, assignedOnly(lag), "Lag of the consumer group."},
	{lagExporter, "kafka_consumergroup_group_lag_seconds", perPartition, lagPartition, assignedOnly(lagSeconds), "Lag of the consumer group in seconds."},
	{lagExporter, "kafka_consumergroup_group_max_lag", perGroup, lagGroup, reduceTopics(func(limit float64, t *health.GroupTopic) float64 { return max(limit, float64(t.LagMax)) }), "Maximum lag across the consumer group's partitions."},
	{lagExporter, "kafka_consumergroup_group_max_lag_seconds", perGroup, lagGroup, reduceTopics(func(limit float64, t *health.GroupTopic) float64 { return max(limit, t.SecondsMax) }), "Maximum lag across the consumer group's partitions, in seconds."},
	{lagExporter, "kafka_consumergroup_group_sum_lag", perGroup, lagGroup, reduceTopics(addLag), "Sum of the consumer group's lag."},
	{lagExporter, "kafka_consumergroup_group_topic_sum_lag", perTopic, lagTopic, lagSum, "Sum of the consumer group's lag in the topic."},
	{lagExporter, "kafka_partition_latest_offset", perLogPartition, lagLog, logEnd, "Log end offset of the partition."},
	{lagExporter, "kafka_partition_earliest_offset", perLogPartition, lagLog, logStart, "Log start offset of the partition."},
	{lagExporter, "kafka_consumergroup_poll_time_ms", perCluster, lagGroup[:1], func(r *row) float64 { return float64(r.groups.Took.Milliseconds()) }, "Time taken to collect these metrics, in milliseconds."},
}
