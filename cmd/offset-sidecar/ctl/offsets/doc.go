// Package offsets plans and executes a change of committed offsets. It prints nothing, and reads no flags.
//
// The subcommands differ only in how they find the positions that groups should have (position.go). [NewPlan] takes those
// and the [Options], and changes nothing:
//
//  1. It checks the positions against the topics and the bounds of their logs (validate.go).
//  2. It compares them with each group, which must have no members (compare.go, inuse.go). With [Options.Live], it instead
//     has the sidecars validate a seek for each group that they coordinate (seek.go).
//
// The [Plan] has what would change, and a reason for whatever is left out (skipped.go). One group or partition that fails
// does not stop the others. [Plan.Execute] then takes the remaining steps (execute.go):
//
//  3. It commits the changes, reads them back, and adds an event to each group (commit.go).
//  4. It sends the seeks, and waits until the sidecars have written their offsets (seek.go).
//  5. It waits until the upstream cluster has the new offsets of mirrored groups (mirrored.go).
//
// A caller that reports progress takes these steps itself, with [Plan.Commit], [Seek.Send] and [Plan.AwaitMirrored].
package offsets
