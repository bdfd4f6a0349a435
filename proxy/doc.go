// Package proxy stands between Kafka clients and the upstream brokers: it owns the listeners, the client connections and
// the order of their replies, and decides what becomes of each request.
//
// What it promises:
//
//   - A client needs one changed line, bootstrap.servers. There is one bootstrap listener and one for each upstream
//     broker; node ids, cluster id and everything else are the upstream's own, only addresses are replaced by ours.
//   - Requests with an unknown api key are passed on untouched, both ways.
//   - Replies leave a connection in the order of its requests, whatever answers them. Group requests go to the coordinator
//     when they are read, even while an older request waits for the upstream.
//   - Requests of groups that live upstream (share groups, streams groups, offsets in transactions) also go to the
//     coordinator, which relays them; ApiVersions shows clients as much of them as the upstream has.
//   - The consumer protocol is shown only where it can be served for good (protocols.go). The coordinator hears of members
//     whose client has gone (departures.go).
//   - A client's own SASL login is passed to its broker. Nothing behind it is read until the broker has responded, and a
//     rejection closes the connection (login.go).
//   - Every listener answers ApiVersions, FindCoordinator of groups and all group requests while its broker is down, and
//     asks another broker where any can answer.
//   - While no broker responds, Metadata comes from a cache, or waits if its topics are not cached. The proxy never claims that
//     a topic does not exist (outage.go).
//
// What it does not do: it decodes records only to find their traces (recordtraces.go), retries nothing that a broker may have
// executed, and does not know raft or the store; it is given a [Store] for small values.
//
// # What becomes of a request
//
// route.go says it, in a row for each api key: why, which versions, and who answers.
//
//   - A broker, which gets the same bytes (pass), or whose reply needs our addresses (rewrite): the listener's own broker, or, where
//     the answer is the same everywhere, any that is well.
//   - The active coordinator (coordinate), here or at another sidecar; the session sends the request there, and again if it comes
//     back. For groups at home at the upstream, the coordinator asks the upstream's.
//   - The proxy itself, from what it knows (local), or with an error (refuse).
//   - Our own __consumer_offsets, for the part of a request that names it (topic.go). The rest goes its row's way.
//
// Most rows need only the header. Where requests of one key go different ways, the row names a function that gets the request, and
// whether a client or another sidecar has sent it.
//
// # A connection
//
// Two goroutines serve a connection. Only readRequests reads the client and writes to the legs, the connection's own
// connections to the upstream. Only writeReplies writes to the client and reads the legs. Between them is inflight, a
// bounded queue of slots, one for each request that will be answered:
//
//	client ─► readRequests ─┬─► leg (the listener's broker, or any other) ─┐
//	                        ├─► session ─► coordinator ─────┐              │
//	                        └─► inflight: ▢ ▢ ▢ ▢           ▼              ▼
//	client ◄─────────────────────── writeReplies ◄── the oldest slot's answer
//
// Group requests take ten times the memory of their frames once they are decoded, so only so many of all clients' are decoded
// at a time (admission.go). Those of a rebalance never wait.
//
// A leg is dialled when it is first needed, in its own goroutine, so that only its own requests wait for a dead broker. A
// session holds the connection's group requests while no coordinator is active and sends them again when there is one.
// Frames from 64 KiB on are moved by splice between TCP sockets; smaller ones go through one buffer, several in one write if
// they are ready. On a connection that only talks to its broker writeReplies does not wait for news of a slot: it listens to
// the leg, whose reply wakes it. It also does so after a Produce without acks, whose failure a broker reports by closing the
// connection: then the client is closed. A broker that closes only seconds later has found the leg idle; the client does not
// notice that, unless it had a share session on it (KIP-932): the broker has given its records to others, so the client is
// closed, and begins another. Large replies to ShareFetch are read on their way, except their records, since they name new
// leaders' addresses at their end (relayRecords). A response to a Produce with acks=0 is discarded (noacks.go).
//
// # Peers
//
// Where the active coordinator is another sidecar's, sessions send their requests over a link to it (forward.go), one
// connection for all of them; the other end of a link is a peerConn (peers.go). Frames cross it unchanged, both ways. A link
// lasts as long as its connection and its activation, whichever ends first; unanswered requests then come back to their
// session, exactly as from our own coordinator when it ceases to be active, and go to the next active one under the same
// ordinal, by which the coordinator knows what it has executed. Nothing waits for a link: its queue holds only frames that
// the clients' own slots keep, and limit.
//
// The other end submits nothing that may be older than something already submitted: streams of another term are refused, a
// session's newer stream ends its older one, and a sidecar's newer connection its older one, however much unread data is in
// its socket.
//
// # Goroutines
//
// accept (a listener) · readRequests, writeReplies (a connection) · dial (a leg, until it is up) · probe (a broker suspected
// to be down, until it answers) · keepListeners, resumeSessions and followActive (one each) · keepLink (an activation
// elsewhere), which reads the link; write and watch (a link) · ServePeer, which reads, and write (a peer's connection). All
// end with Shutdown.
package proxy
