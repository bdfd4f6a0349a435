// Package group has the rules of consumer groups and their offsets: membership, the current generation, the effects of
// a commit, the expiry of offsets. It is the pure core of the coordinator. Its callers give it the time, new ids and
// data on topics; it never asks, sends, writes or waits.
//
// # Two state machines
//
// The hard one is a table: the newest value of each record's key, as bytes. [State.Apply] changes it, one key at a
// time, and nothing else does. The same line runs live, in replay and in undo, so the table is a function of the newest
// record per key, whatever the order of the keys. [State.Record] gives a value back byte for byte.
//
// The soft one runs on top of it, for each group with members, while this sidecar is active. [State.Step] takes a request, moves the
// machine, applies the resulting records at once and returns them with the replies to send when the records are replicated.
// [State.Tick] does the same for time that has passed. [State.Activate] builds the machines from the table, [State.Deactivate] drops
// them.
//
// # Kinds of groups
//
// What a group's members may do depends on their protocol, the group's kind. All others ask its state machine through an interface
// (machine, in kinds.go): offsets whether somebody may commit, the sweep whether they expire, lists and reports what there is to show.
// Its records hang on the group by type and, if each member has one, by member (recordtypes.go).
//
// There are the classic and the consumer protocol, in the files of those names. A new one needs
//
//   - for each of its requests a row in coordinator/api and one in proxy/route.go (ARCHITECTURE.md has the list);
//   - a file that registers its records, its requests and its state machine;
//   - scripts in testdata, and its requests in the laws (laws_test.go).
//
// # The classic protocol
//
// This is Kafka's ClassicGroup:
//
//	          first join
//	Empty ───────────────────► PreparingRebalance ◄──────────────────────┐
//	  ▲                         │     │     ▲                            │
//	  │ nobody is left:         │     │     │ a member is new or has     │ the same, or the
//	  │ + group, - round        │     │     │ changed; or one has gone:  │ leader joins again
//	  └─────────────────────────┘     │     │ + departed                 │
//	                      all joined, │     │                            │
//	              or time is up:      │     │                            │
//	              + round             ▼     │                            │
//	                           CompletingRebalance ─────────────────► Stable
//	                                            the leader's sync:
//	                                            + group
//
// + and - are the records of a transition and their tombstones (docs/internals/formats.md): "group" is Kafka's GroupMetadata, "round" ours,
// the last completed join round, "departed" the members that have left since. A group is Stable if its group record has members
// and is as new as its round, CompletingRebalance if the round is newer, else Empty. PreparingRebalance is not kept: joins are
// sent again after a failover. Heartbeats, parked joins and syncs, unused member ids and all deadlines are soft, too.
//
// Dead, Kafka's fifth state, is a missing group.
//
// # The consumer protocol
//
// This is Kafka's ConsumerGroup (KIP-848). There are no phases: each heartbeat moves its own member one step.
//
//	members, subscriptions or topics change: the group's epoch moves    consumer_heartbeat.go, consumer_topics.go
//	an assignor computes each member's target for that epoch            consumer_target.go, assignor*.go
//	a member gives up what its target lacks: its own epoch moves        consumer_reconcile.go
//	it gets each partition of its target once that has no owner
//
// Every step is a record, so a failover goes on in the middle of a rebalance. Deadlines are soft. Topics come from a [Catalog], and
// the group keeps its own copy of them.
//
// Classic members may be in such a group: their joins and syncs are translated (consumer_classic.go). The first heartbeat upgrades
// a classic group, and the group is classic again once only such members are left (consumer_migrate.go).
//
// # What a request waits for
//
// A reply waits until every record that was stepped before it is replicated. One that reports state without having
// appended records also waits for a read fence ([Reply]).
//
// # Requests that are sent again
//
// A client connection is a session, and its requests have ordinals. A request that yields records adds the session's
// record to them, except JoinGroup and SyncGroup, which are safe to repeat. If that record has a request's ordinal, the
// request is not executed again but answered as a success; its refused parts are checked again. If the record only has a
// newer ordinal, the request had been refused, as requests come in order. Executing it now would undo newer changes, so
// it is answered COORDINATOR_NOT_AVAILABLE.
//
// # For humans
//
// The causes of a rebalance are noted on the way (cause.go) and handed out at its end ([Effects.Rebalances]); so are
// refused clients, with the reasons (refusal.go). [State.Look] describes a group meanwhile. No rule depends on these.
//
// # Undo
//
// Each record comes with the previous value of its key. An activation that ends applies those values in reverse for all
// unreplicated records, and drops the soft state; that restores the state before.
//
// Behaviour and order of checks are Kafka 4.3's; comments name the class. Comments on deliberate differences begin
// "Unlike Kafka:", and docs/reference/compatibility.md has the reasons.
package group
