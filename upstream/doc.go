// Package upstream is the sidecar's own client for the upstream Kafka cluster. It tracks brokers and topics and sends
// group and offset requests ([Client.Request], [Client.Relay]). Applications' produce and fetch traffic does not pass
// through it.
//
// [Client.Run] refreshes the broker list every 30 s, after errors, and on [Client.RequestRefresh]. It starts a second goroutine
// that fetches topic metadata when the coordinator needs it. Both stop with Run's context. Results stay cached during
// an outage: [Client.Brokers] returns the last non-empty list, and [Client.Topic] the last metadata of a topic.
//
// [Client.Snapshot] distinguishes a topic from an earlier one with the same name, by its topic id or, if the cluster
// has no ids, by the first record of each partition.
//
// The topics and patterns that KIP-848 groups subscribe to are polled ([Client.Watch], [Client.Matching]).
//
// Run tolerates an upstream that is down, has never been up, or is not Kafka. It logs the start and the end of an
// outage and retries with backoff.
//
// Looking up a topic never creates it. Topics are requested only when needed. All topics are listed only while a group
// subscribes to a pattern, or as a fallback for brokers that cannot handle a narrower request. The list is read as it
// arrives, without its partitions.
//
// Requests have short timeouts, and Metadata requests are hedged, unless the whole cluster has proved slow (slow.go).
// Those that a client may be waiting for get a connection of their own (urgent.go). So do the writes that Kafka
// cannot fence (unfenced.go).
//
// [Client.Decide] holds an election in an upstream topic. Only it and [Client.CreateOwnTopic] create one.
//
// The TLS and SASL settings come from package [auth].
package upstream
