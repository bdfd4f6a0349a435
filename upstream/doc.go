// Package upstream is the sidecar's own client of the Kafka cluster behind it: its brokers, its topics, and what groups have
// committed there ([Client.Request]). Clients' data does not pass through here.
//
// One goroutine, [Client.Run], requests the brokers every 30 s, after errors and when nudged; one that it starts requests
// topics when the coordinator needs them. Both end with Run's context. The answers stay when the upstream goes:
// [Client.Brokers] gives the last list that was not empty, [Client.Topic] the last answer for that topic.
//
// [Client.Snapshot] identifies a topic: by its id or, if the upstream has none, by the first record of each partition.
//
// Groups of the consumer protocol have their topics and patterns requested again and again ([Client.Watch], [Client.Matching]).
//
// The upstream may be down, may never have been up, may not be a Kafka: none of this is an error to the caller. It is logged
// once when it begins and once when it ends, and retried with growing pauses.
//
// What it promises about the upstream: asking for a topic never creates it, topics are requested only when needed here, and
// all of them only while some group has a pattern.
package upstream
