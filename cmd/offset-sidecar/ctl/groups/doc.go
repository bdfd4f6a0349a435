// Package groups implements the 'groups' subcommands (commands.go), which inspect groups and change their offsets.
//
// Each needs only one of --admin and --bootstrap, and never mixes two clusters (address.go). --bootstrap may be a
// sidecar of any version, or a broker (server.go). Reports come from either port of a sidecar (view.go), or from
// ordinary Kafka requests (brokerreport.go), to which package observe can add a status (watch.go).
//
// # Changing offsets
//
// Seek, undo, clone and import differ only in how they find the positions that a group should have. Those all take the
// same steps (changes.go), of which a dry run takes the first two:
//
//  1. Check them against the topics and the bounds of their logs (validate.go).
//  2. Compare them with the group, which must have no members (changeplan.go, inuse.go).
//  3. Commit them, and read them back (commit.go).
//  4. Print how to undo the change (undohint.go), and wait until the upstream cluster has it (mirrored.go).
//
// If one group or partition fails, it is reported and the others are still processed (skipped.go). A command exits with
// 0 only if the whole change is made and, for a mirrored group, is in the upstream cluster.
//
// An import from another cluster first compares the records at its offsets (importcheck.go).
//
// An undo (undoplan.go) takes each offset from the sidecars' history or from Kafka's (undomerge.go), and refuses a time
// that neither covers (undogaps.go). It writes no offset that could skip records (undodoubts.go).
//
// # Changing a running group
//
// The sidecars themselves change a group whose members run. The subcommand sends them a command (control.go) for a
// pause (pause.go) or a live seek (live.go), which replaces steps 2 and 3. It then only watches whether the members
// follow (follow.go, partitionseek.go, seekverdict.go), so interrupting it cancels nothing.
//
// Both commands fit themselves to the group's framework (frameworks.go), remove only stalled members unless told
// otherwise (removal.go), and report members that do not survive the change (memberwatch.go).
//
// A pause gives offsets to the partitions that lack one (pausestart.go), or a resume reports that they stay paused
// (pausehold.go). Both wait for Kafka's copy (pausecopy.go).
//
// # Range files
//
// A seek can save what it skips (save.go). 'groups range' (range.go) finds the offsets of a window, by the records'
// timestamps (rangewritten.go) or from the histories that an undo reads (rangehistory.go, rangeprocessed.go).
package groups
