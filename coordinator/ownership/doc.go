// Package ownership decides whether the sidecars or the upstream cluster coordinate each group, and what must be done
// upstream for it.
//
// # A first join
//
//  1. A consumer's JoinGroup reaches [Machine.Route]. The group has not been read upstream, so the request waits, and
//     the Machine starts a Read.
//  2. The Read finds no members. [Machine.Finish] stores the upstream offsets, and records them as the base: what
//     upstream is known to have. The request is routed again, and package group serves it.
//  3. A Join adds the placeholder to the upstream group. That is the claim. A second Read finds what has changed
//     since the first, which is normally nothing.
//  4. [Machine.Observe] sees each commit. A Write copies it upstream, and moves the base.
//  5. A minute after the last member has left, the group is released, and a Leave removes the placeholder.
//
// Everything else follows from the five rules in docs/concepts.md:
//
//	1  one owner at a time            migration.go, handover.go, adoption*.go, direct.go, postponed.go, others.go,
//	                                  starts.go, limits.go, released.go
//	2  read before serving            route_import.go, imports.go, pending.go, denial.go, refusal.go, obstacle.go
//	3  claim, write and remember      claim.go, sync.go, write.go, deletion.go, rewinds.go, pauses.go, idle.go, shutdown.go
//	4  compare with the base          merge_rules.go, merge.go, merge_lower.go, merge_discard.go, comparison.go,
//	                                  memberless.go, liveness.go
//	5  transactions stay upstream     transactions.go
//
// recovery.go and leaderless.go have what matters when a sidecar cluster is lost.
//
// # Driving a Machine
//
// Like package group, this is a pure state machine: the caller supplies the time and does all I/O. The coordinator's
// event loop calls [Machine.Activate] when its sidecar becomes active, and then reports events. After each,
// [Machine.TakeOutput] returns the [Output]: records to replicate, actions to start, groups whose waiting requests must
// be routed again, and log messages. Package router carries out the decisions (route.go), and package mirror the
// actions (action.go).
//
// A group has one action in flight at a time, apart from ReadPending. The next one is derived from its state
// (advance.go), so a new activation continues from the records alone (records.go, scan.go). A group's owner, import
// state, bases and gap are replicated. Its claim is not.
//
// What is not replicated is in the group's entry (entry.go). Each part of that is a type with its invariants beside its
// fields, as in claim_state.go. Fields that must change together do so in a method. A step that finds it too early to
// act has the entry revisited (timer.go).
//
// # Owner
//
// During a migration, neither coordinator assigns partitions. In a group with both protocols, the classic members
// leave first.
//
//	Phase      Invariant                                       Next       When
//	Local      members are in the sidecars                     Returning  handover; a direct or streams member joins
//	                                                           Upstream   a join finds others reading upstream
//	Returning  local members are evicted, and may commit       Writing    none are left
//	Writing    requests wait                                   Vacating   the offsets are written under a claim
//	Vacating   upstream has the offsets; requests wait         Upstream   the placeholder has left or expired
//	Upstream   requests are relayed                            Adopting   adopt, or AdoptAfter (DirectMembers)
//	                                                           Claiming   a join finds it empty (DirectMembers)
//	Adopting   upstream members are evicted, and may commit    Claiming   none are left
//	Claiming   the placeholder joins; offset writes wait       Local      the offsets are read under the claim
//
// A handover that fails, or is cancelled or postponed, goes back to Local. An adoption goes back to Upstream,
// through Vacating if the placeholder may have joined. The [Reason] says whether a group returns by itself.
//
// # Import state
//
// A join or commit waits until the group is imported or deleting. A stale group goes ahead if Kafka does not respond,
// except for offset fetches while it has no members. A group that Kafka denies is refused in every state.
//
//	State        Invariant                                     Next      When
//	notImported  upstream has not been read                    imported  a join or commit, then a Read
//	imported     the local offsets are the newest              deleting  offsets are deleted or expire
//	                                                           stale     the claim lapses, others are found, or a
//	                                                                     member starts without Kafka's word
//	                                                           released  ReleaseAll has written them
//	                                                           idle      unused for IdleAfter
//	deleting     likewise, but the deleted offsets may still   imported  upstream has deleted them, or has -1
//	             exist upstream
//	stale        either side may have changed                  imported  a Read
//	released     the local offsets are the base                imported  a Read
//	                                                           stale     access is denied
//	idle         likewise, and kept from expiring              imported  the same, or every RefreshEvery
//
// # Claim
//
//	Phase      Invariant                                       Next       When
//	unclaimed  others may use the group                        queued     it is imported, and not memberless
//	queued     it waits for the claim budget                   granted    a claim is free
//	granted    the placeholder may join                        held       the Join succeeds
//	                                                           unclaimed  it fails, or does not end in ClaimSession
//	held       confirmed less than ClaimSession ago            unclaimed  Leave; a lapse; a failed Join or Write
//
// A request that got no response may still arrive. So the claim is given up after one, and nothing more is written
// until the leftover placeholder has been fenced, by a join with the same instance id, or removed. A Read that began
// before a lapse is discarded, and any action but a Describe that takes ClaimSession counts as a lapse.
package ownership
