// Package ownership decides whether the sidecars or the upstream cluster coordinate each group, and what must be done
// upstream for it. Like package group, it is a pure state machine: the caller supplies the time and does all I/O.
// docs/concepts.md describes the behavior that users see.
//
// # Driving a Machine
//
// The coordinator's event loop calls [Machine.Activate] when its sidecar becomes active, and then reports events:
//
//	Route               a client's request; returns a Decision: serve, relay, try upstream, drain, wait or reject
//	Relayed, Committed  the upstream cluster's response to a relayed request
//	Observe             records that package group has applied
//	Finish              the Result of an Action
//	Tick                the time that Deadline returned has come
//	Plan, Migrate       an operator's adopt or handover, after AwaitRecheck
//	Start               upstream shows that no newer cluster has replaced this one; until then only imports run
//	Suspend             a newer cluster has replaced this one; undoes Start
//	RetryNow            the upstream cluster responds again
//	Flush, ReleaseAll   write all changes now; the last sidecar is stopping
//
// After each event, [Machine.Drain] returns the [Output]: records to replicate, actions to start, groups whose waiting
// requests must be routed again, and log messages. Package router carries out the decisions, and package mirror the
// actions. A group has one action in flight at a time, apart from ReadPending and an early write. The next one is
// derived from its state (Machine.next), so a new activation continues from the records alone.
//
// A group's state has three parts. Its owner and its import state are replicated. Its claim is not.
//
// # Owner
//
// At most one coordinator assigns partitions: during a migration, neither does. Every member revokes its partitions
// before the new owner assigns any. In a group with both protocols, the classic members go first.
//
//	Phase      Invariant                                       Next       When
//	Local      members are in the sidecars                     Returning  handover, or a streams member joins
//	                                                           Upstream   others use it upstream; see the reasons
//	Returning  local members are drained, and may commit       Writing    none are left
//	Writing    requests wait                                   Vacating   the offsets are written under a claim
//	Vacating   upstream has the offsets; requests wait         Upstream   the placeholder has left
//	Upstream   requests are relayed                            Adopting   adopt, or AdoptAfter (DirectMembers)
//	                                                           Vacating   a denied adoption's placeholder blocks a join
//	Adopting   upstream members are drained, and may commit    Claiming   none are left
//	Claiming   the placeholder joins; offset writes wait       Local      the offsets are read under the claim
//
// A handover that fails or is cancelled in Returning or Writing goes back to Local. An adoption goes back to Upstream,
// through Vacating if the placeholder may have joined.
//
//	Reason                           Set when                                    Returns to the sidecars
//	Requested                        an operator hands the group over            by adopt
//	DirectMembers                    a join finds classic members upstream,      automatically
//	                                 or an empty streams group
//	ConsumerProtocol                 a join finds a KIP-848 group upstream       by adopt
//	Transactions                     its first request is a TxnOffsetCommit      by adopt
//	ShareProtocol, StreamsProtocol   upstream accepts such a member              once the group is deleted
//
// A Local group gets the reason Transactions at its first transactional commit. Its members stay in the sidecars, but
// its offsets live upstream until it is released for being unused. transactions.go has the rules.
//
// # Import state
//
// The import state says whose offsets are newer. A join or commit waits until the group is imported or deleting.
// It goes ahead without that only if the upstream cluster denies access (but see Config.RequireImport), certainly has
// no offsets, or cannot be read while the local offsets are the newest known. A denied group is tried again after DeniedFor, or sooner if it has members, a
// consumer starts, a member commits in a transaction, or an operator migrates it. A group is not denied while the Machine
// remembers others reading it (see keepUntil). A new member of a transactional group also waits for a recent Read.
//
//	State        Invariant                                     Next      When
//	notImported  upstream has not been read                    imported  a join or commit, then a Read
//	imported     the local offsets are the newest              deleting  offsets are deleted or expire (beforeDelete)
//	                                                           stale     a lapse, a late Join, or others are found
//	                                                           released  ReleaseAll has written them
//	                                                           idle      unused for IdleAfter, or evicted
//	deleting     likewise, but the deleted offsets may still   imported  upstream has deleted them, or has -1
//	             exist upstream                                imported  others committed them while the deletion waited
//	stale        others may have committed higher offsets      imported  a Read; only higher offsets are taken
//	released     the upstream offsets are the newest           imported  a Read; missing offsets are deleted
//	                                                           (deleted) a new activation finds no upstream group
//	idle         likewise, and kept from expiring              imported  the same, or every RefreshEvery
//
// While upstream denies access, a released or idle group still accepts commits. For the partitions that get one,
// the next import takes only higher upstream offsets, and keeps rewinds.
//
// If a Read shows that others have used the group, its local members are removed, so that they rejoin and fetch the
// new offsets. The same applies if the Read changes an offset after a fetch was served without it. A Read that began
// before a lapse is discarded, and so is any result but a Describe's that took ClaimSession or longer.
//
// # Claim
//
// A claim is a placeholder member in the upstream group. While it is held, Kafka rejects all other members.
//
//	Phase      Invariant                                       Next       When
//	unclaimed  others may use the group                        queued     it is imported and exists locally
//	queued     it waits for the claim budget                   granted    a claim is free
//	granted    the group is read again, then joined            held       the Join succeeds
//	                                                           unclaimed  it fails, or does not end in ClaimSession
//	held       confirmed less than ClaimSession ago            unclaimed  Leave; a lapse; a failed Join or Write
//
// A group with an owner record skips the queue, as does an idle one that is being refreshed.
//
// A request that got no response may still arrive. So the claim is given up after one, and nothing more is written
// until the leftover placeholder has been fenced (by a join with the same instance id), exchanged for a new member
// (see [Action].Replace) or removed. A leftover or granted claim lapses like a held one.
//
// A Read that finds the placeholder shows that others were kept out, with two exceptions: it joined long after the
// previous Read (claim.joinedLate), or a lost cluster of the same name left it there (UpstreamGroup.Inherited).
//
// # Files
//
//	machine.go       the Machine, and the choice of a group's next action
//	route.go         decisions on requests
//	action.go        actions, results and classes of errors
//	records.go       the replicated state
//	mode.go          --upstream-offsets
//	imports.go       when a group is read, and what its requests do meanwhile
//	merge.go         merging upstream offsets into local ones
//	overwrite.go     saving upstream offsets that local ones replace
//	pending.go       offsets that an import has missed: in open transactions, or in topics it could not see
//	sync.go          comparing offsets, and writing them upstream
//	deletion.go      deleted offsets, groups and topics
//	claim.go         claims and their budget
//	idle.go          releasing groups
//	migration.go     handover and adoption
//	adoption.go      automatic adoption
//	transactions.go  groups whose offsets live upstream
//	earlywrite.go    finding a joining placeholder's member id, and writing plain commits with it
//	lapsecheck.go    after a lapse, whether a group's own transaction changed its offsets
//	obstacle.go      upstream errors, and other users of a group
//	scan.go          the walk through all groups at activation, and periodic work
//	schedule.go      timers, and limits on concurrent actions
//	retry.go         backoff after failed actions
//	status.go        counters and reports
package ownership
