// Package mirror connects this coordinator's groups with the upstream's own group coordinator: it reads a group's offsets there
// before the group's first use here, writes back what the group commits here, and keeps others out of the group there meanwhile.
// So lag tools keep working, and no position is lost with the last sidecar.
//
// The room lies below the coordinator's loop. It knows the loop by the interface [Loop]: a look at the groups' state, a change of
// it, a question as any client asks it. Through the router, the loop tells a [Mirror] that an activation began, which records were replicated, and
// that it ended. The router asks where a group is at home, and whether it may move (homes.go), which groups of a request have yet to be
// taken over (takeovers.go), and for their offsets (exchange.go). No such call waits for the upstream.
//
// Each thing has one owner:
//
//   - The takeovers (takeovers.go) belong to the loop: nobody else touches them, except within Look and Change.
//   - In each activation, one goroutine, the dispatcher, decides which groups are due, and notes in a job what changes meanwhile.
//   - A remoteGroup is what has yet to be done for a group at the upstream. It belongs to the worker that has it, for as long as its job
//     is busy. Workers write offsets (writeback.go), hold groups by a placeholder (claim.go), move them to another home (move.go), let
//     unused ones rest (resting.go), and give all back at the end of the last sidecar (giveback.go).
//   - The rest of a Mirror is behind its mutex: what the upstream said of groups that it does not serve (standing.go), for all.
//
// What the package does not do: a client's requests are held, relayed and answered in coordinator/router;
// what a group's records mean is in coordinator/group; connections to brokers are in upstream.
package mirror
