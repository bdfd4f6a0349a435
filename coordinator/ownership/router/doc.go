// Package router decides for each request whether the coordinator executes it, and serves it if not.
//
// [Router.Route] asks the ownership.Machine for a verdict: serve, relay, try upstream, evict, wait or reject. A request
// that waits is parked in queue.Sessions, which submits it again when its group is woken or its time is up.
//
//	router.go          Route
//	split.go           a request for several groups is split if they get different verdicts
//	pending.go         errors in place of offsets that are in open upstream transactions, or that ACLs hide
//	deniedtopics.go    errors for commits that the sidecars may not write upstream
//	rewinds.go         the response to a tool's rewind or deletion waits for the upstream cluster
//	rejections.go      why a request was rejected, for the log and reports
//
//	relay.go           requests that the upstream coordinator serves
//	exchange.go        sending one of them, outside the event loop
//	joins.go           a relayed join that may have lost its sender must not stall the group
//	heartbeats.go      relayed KIP-848 assignments are repeated until the member has reported them
//	hosts.go           descriptions of relayed members show their own hosts
//	describe.go        descriptions of groups that have not been imported
//	released.go        Kafka is asked before a released group is described or changed
//	transactions.go    fetches and transactional commits of groups whose offsets live upstream
//
//	evict.go           classic members leave the old coordinator of a migrating group
//	consumers.go       the same for KIP-848 members
//	leave.go           evicted members are removed from the old coordinator
//	pendingleaves.go   the removals that may still arrive upstream
//	members.go         bounded maps of members
//	consumermember.go  the state of a KIP-848 member that is relayed or evicted
//
//	migrate.go         an operator's requests to migrate groups
//	control.go         an operator's requests to seek, pause and resume
//	configs.go         a group's configuration, part of which the sidecars store
//	alterconfigs.go    changing it
//
// The Machine tracks groups; the Router tracks only members and requests. It belongs to the event loop and never blocks
// it. Each upstream request has a goroutine, which ends with the response or the activation.
package router
