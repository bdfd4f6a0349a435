// Package router decides whether the coordinator here or the upstream's serves a request, and serves it if it involves the upstream.
//
//	imports.go       a group's first request waits until its offsets at the upstream are taken over
//	relay.go         requests of a group that is at home at the upstream are relayed
//	drain.go         the members of a moving group are sent away from its old home
//	homes.go         an operator moves groups
//	transactions.go  a commit in a transaction moves its group to the upstream
//	grouptypes.go    share and streams groups always live there
//	consumers.go     groups of the consumer protocol: left there at first, and their members sent away in a move
//	heartbeats.go    relayed KIP-848 assignments are repeated until the member has reported them
//	leave.go         a migration removes members from the old coordinator
//	configs.go       a group's own configuration, kept here and there
//	split.go         a request for groups with different homes is divided
//
// The room lies between the loop and the mirror. The loop offers each request ([Router.Diverts], [Router.Imports]), and says that an
// activation began, which records were replicated, and that it ended. The router knows the loop by the interface [Loop], and lets
// requests wait in its queue.Sessions.
//
// A Router belongs to the loop's goroutine and never blocks it. Each question to the upstream has a goroutine, which ends with the
// answer or the activation.
//
// What the package does not do: work that no client waits for, such as writing offsets back and the steps of a move, is in
// coordinator/mirror.
package router
