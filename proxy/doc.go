// Package proxy sits between Kafka clients and the upstream brokers. It owns the listeners and client connections,
// routes each request, and keeps responses in order.
//
// # Guarantees
//
//   - Clients change only bootstrap.servers. There is one bootstrap listener and one listener per upstream broker.
//     Broker addresses are rewritten; node ids, the cluster id and everything else come from the upstream.
//   - A mapped port, which only dev has, advertises its own outside address for the one broker (mapped.go).
//   - Requests with an unknown API key, and their responses, are relayed unchanged.
//   - Responses are written in request order, whatever their source. A group request goes to the coordinator as soon
//     as it is read, even while an earlier request waits for the upstream.
//   - Share groups, streams groups and transactional offsets live upstream. Their requests also go to the coordinator,
//     which relays them, and are advertised as far as the upstream supports them.
//   - The consumer protocol is advertised only if it can be served from then on (protocols.go).
//   - The coordinator is told about members whose process has exited (clients.go, departures.go). A sidecar
//     that is stopping leaves the group for them (members.go, leave.go).
//   - Sidecars tell each other when they last heard from members, so a failover restarts no session (silence.go).
//   - During a live seek, the coordinator is told which offsets the consumers fetch in its partitions (watches.go,
//     reads.go). After a rewind, their responses end at a gate until they have committed (gate.go). At other times,
//     Fetch requests are not decoded for that.
//   - The coordinator is told where members began in partitions without an offset (beginning.go, beginnings.go,
//     beginningrequests.go). For that, a client's requests are decoded for up to a minute after it was told of no offset.
//   - The Fetch responses of a group with a rate limit are cut and delayed to this sidecar's share of it (limits.go,
//     shares.go, limitedfetch.go). Without a limit, that costs a Fetch two atomic loads.
//   - A recovery closes no client connection, and resubmits no request to the new cluster (backend.go).
//   - A librdkafka producer that waits for a coordinator that it has discarded is woken up (transactions.go).
//   - A producer's Produce and TxnOffsetCommit requests wait up to 500 ms for each other (txnturns.go).
//   - After a suspension or a long upstream outage, Fetch responses wait until consumers have had time to heartbeat
//     with a coordinator, but for at most 15 s (suspend.go).
//   - COORDINATOR_LOAD_IN_PROGRESS for a joining heartbeat is delayed, because Java clients do not back off
//     (joinbackoff.go).
//   - A client's own SASL login is passed through to its broker. No later request is read until the broker has
//     responded, and a rejection closes the connection (login.go).
//   - A client that borrows the sidecar's login cannot fetch the upstream's __consumer_offsets (lentlogin.go).
//   - With Config.CheckACLs, a client must log in, and its requests are checked against its upstream ACLs before the
//     coordinator or the offsets topic sees them (acls.go). It has one upstream connection, and ends with it: the next
//     two guarantees do not apply.
//   - While its broker is down, a listener still serves ApiVersions, group FindCoordinator and all group requests,
//     and sends requests that any broker can serve to another broker.
//   - While no broker responds, Metadata comes from a cache, or waits if its topics are not cached. The proxy never
//     claims that a topic does not exist, and it waits for a broker that is only slow (outage.go).
//   - A slow request is copied to at most two other brokers, and the first response is used (copies.go). While that has
//     recently been of no use, nothing is copied (health.go).
//
// The proxy decodes records only for a gate or a rate limit, and to extract trace contexts (recordtraces.go), and never retries a
// write that a broker may have executed. It knows nothing about raft or the storage engine, and persists small values
// through a [Store].
//
// # Routing
//
// route.go has an entry for each API key, with its destination, its versions and the reason. The destinations are:
//
//   - A broker, with the response relayed unchanged (pass) or with its addresses replaced (rewrite). This is the
//     listener's broker, or any healthy broker if all would give the same response.
//   - The active coordinator (coordinate), in this sidecar or another. It relays the request if the upstream cluster
//     owns the group.
//   - The proxy itself, which responds from its own state (local) or with an error (refuse).
//   - The sidecars' __consumer_offsets, for the part of a request that refers to it (topic.go). The rest of the
//     request follows its normal route.
//
// In a backfill worker, a [Filter] first sees some requests, and rewrites every Fetch and its response (filter.go).
//
// Most routes depend only on the header. The others have an inspect function, which sees the body and whether the
// sender is a client or a sidecar.
//
// # Connections
//
// Each client connection has two goroutines and its own upstream connections. The reader (readRequests) reads from
// the client and writes upstream. The writer (writeResponses) reads from the upstream and writes to the client.
// Between them is inflight, a bounded queue with one slot for each request that expects a response:
//
//	client ─► readRequests ─┬─► upstreamConn (primary or fallback) ────────┐
//	                        ├─► session ─► coordinator ─────┐              │
//	                        └─► inflight: ▢ ▢ ▢ ▢           ▼              ▼
//	client ◄───────────────────── writeResponses ◄── the oldest slot's response
//
// The reader starts in requests.go, and continues in relayrequest.go for a broker or in dispatch.go for the sidecars.
// The writer is in responses.go and relayresponse.go, and handles a broker's failure in retry.go.
//
// An upstream connection is dialed on first use, in its own goroutine, so a dead broker delays only the requests that
// need it. A session queues the connection's group requests while no coordinator is active, and resends those that a
// coordinator returns unanswered. Each request is a call, and delivery.go has the rule that keeps calls in order. A
// decoded group request takes ten times the memory of its frame, so admission.go limits how many are decoded at a time.
// Rebalance requests are exempt.
//
// Frames of 64 KiB or more are spliced between TCP sockets, or copied in chunks of 256 KiB if either side uses TLS
// (splice.go). Smaller ones are buffered, and ready responses share one write. Large ShareFetch responses are scanned
// as they stream by, because they end with broker addresses (relayShareFetch). A response to a Produce with acks=0,
// or to a request that has timed out, is discarded (stray.go). With a memory limit, the kernel's socket buffers share a
// budget (buffers.go). So do the large responses that cannot be streamed, such as lists of all topics
// (wholeresponse.go).
//
// An idle writer blocks reading the upstream connection, instead of waiting for the reader's signal, in three cases:
//
//   - A Produce with acks=0 was just sent. A broker reports its failure by closing the connection, so the client is
//     disconnected too. A close that comes seconds later is an idle timeout, and is hidden from the client.
//   - The connection carries a share session (KIP-932). If it closes, the broker reassigns the session's records, so
//     the client is disconnected and starts a new session.
//   - The connection carries the client's own login, so it cannot be replaced. If it closes, the client is
//     disconnected, unless it has sent group requests or read the offsets topic.
//
// # Forwarding
//
// If another sidecar is active, all sessions send their requests over one link to it (forward.go, link.go). The
// receiving end is a peerConn (peers.go). Frames cross the link unchanged. A link ends with its connection or its term.
// Its unanswered requests are then requeued in their sessions, just as when the local coordinator stops being active,
// and are resent with the same ordinal so that the next coordinator can detect duplicates. Sending on a link never
// blocks: its queue only references frames that the clients' slots already hold and limit.
//
// The receiver never submits a request that may be older than one it has already submitted. It rejects streams from
// another term. A session's newer stream ends its older one, and a sidecar's newer connection ends its older one,
// however much unread data that holds.
//
// # Files
//
//	listening            proxy, listener, brokerports, mapped, clienttls
//	a connection         conn, requests, responses, inflight, slot, sleeper
//	routing              route, dispatch, versions, protocols, unsupported, translate, findcoordinator, placement
//	the data path        relayrequest, relayresponse, wholeresponse, largeread, splice, buffers, socket_*, noacks,
//	                     stray, suspend, throttle, filter
//	brokers              brokertable, brokerstore, brokerversions, upstreams, upstreamconn, dial
//	failing brokers      brokerwait, retry, copies, late, health, outage
//	topics               topic, topiccache, topiclist, byname
//	group requests       session, call, calltimeout, delivery, admission, parked, joinbackoff, backend, ask, view
//	other sidecars       forward, link, linkpause, stream, peers, peerconns, peerio
//	our own members      clients, members, ownmember, departures, leave, silence, memberprogress, consumerprogress,
//	                     firstjoin
//	live seeks           watches, reads, gate, controlledfetch
//	rate limits          limits, shares, limitedfetch
//	transactions         transactions, txnturns
//	logins               login, lentlogin, acls
//	tracing              spans, recordtraces
//
// # Goroutines
//
//	per listening socket          acceptFrom
//	per mapped port               one that closes it at Shutdown
//	per client connection         readRequests, writeResponses
//	per upstream connection       dial, until it is up
//	per suspected broker          probe and followBrokers, until it responds
//	per copied request            watchLateResponse
//	per large response            closeIfStuck
//	per remote active sidecar     maintainLink, which also reads the link
//	per link                      write, closeIfSilent
//	per peer connection           ServePeer, which reads, and write
//	per proxy                     saveTableLoop, maintainListeners, resumeSessions, followActive, watchForSuspension,
//	                              reportSilence, reportReads, reportNeeds
//
// Shutdown stops them all.
package proxy
