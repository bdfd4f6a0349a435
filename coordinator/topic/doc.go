// Package topic shows the compacted log to clients as the topic __consumer_offsets, in the place of the upstream's.
//
// The upstream's brokers are named as its leaders, so a request may name it beside their own topics. [Topic.Split] divides such a
// request, [Topic.Answer] answers our part, and [Topic.Join] puts that together with the upstream's answer. rows.go has a row for
// each api that names topics. Replies to Fetch and Metadata are too large to decode: the proxy joins their bytes (wire/join.go).
//
// # Who answers
//
// An offset means the same record in every copy of the log, but a follower learns of a commit up to 100 ms late. So a sidecar reads
// its own copy as long as that has records for the reader. To wait for new ones, and for the ends of partitions, it asks the active
// sidecar; if none answers, its own copy does. Only the active sidecar says that an offset is out of range.
//
// # The head
//
// While there are readers, one dispatcher gets each new record from the store, encodes it once and wakes them all (head.go). Readers
// further behind read the store, one at a time. Without readers a commit costs nothing more.
//
// # Limits
//
// Fetches share a budget of memory, so replies get smaller as readers get more. No fetch session is ever made. The leader epoch
// is always 0: an offset is never given out twice under one topic id.
//
// All methods may be called from any goroutine. The package has no goroutine but the dispatcher's timers.
package topic
