// Package groups implements the 'groups' subcommands (commands.go), which inspect groups and change their offsets.
//
// Each needs only one of --admin and --bootstrap (connect.go), and --bootstrap may be a broker. A function takes a
// [remote.Kafka] if ordinary Kafka requests are enough for it, and otherwise a [sidecars.Client].
//
// The subcommands share how they find groups (find.go, patterns.go) and partitions (selection.go, coverage.go,
// topics.go), and how they check clock times (clocktime.go), write files (outputfile.go) and suggest commands (suggest.go).
// If one group or partition fails, it is reported and the others are still processed. Those that change something collect
// their JSON output in result.go.
//
// # Inspecting groups
//
// List (list.go, listtable.go), describe and explain (describe.go) show the sidecars' reports. At a broker, they build
// one from Kafka requests (brokerreport.go), to which package observe can add a status (watch.go). With
// --check, list and explain fail for a status that means trouble (check.go).
//
// History (history.go) merges the sidecars' commits with Kafka's (historyread.go, kafkahistory.go). It lists operators'
// changes and releases (historyevents.go) in a period (historyperiod.go), and points out the last likely mistake
// (historyhint.go).
//
// Peek (peek.go) chooses partitions (peekselect.go) and prints their records (peekoutput.go).
//
// # Changing offsets
//
// These subcommands differ only in how they find the positions that a group should have: seek.go, undo.go, advance.go,
// clone.go and import.go, which reads what export.go writes. Their flags become options once (changes.go), from which
// package offsets plans and executes the change. This package prints the plan, with the records that it would skip
// (preview.go) and advice for a group in use (inuse.go), and then the result and how to undo it (undohint.go).
//
// A command exits with 0 only if the whole change is made and, for a mirrored group, is in the upstream cluster. That
// includes a deletion (delete.go).
//
// An import from another cluster first compares the records at its offsets (importcheck.go).
//
// An undo reads the sidecars' history and Kafka's (undoplan.go), from which package timeline chooses the offsets. It says
// where they come from (undooutput.go), and fails in the partitions that it cannot restore (undodoubts.go). Like a
// range, it names the records that an operator has skipped (undoskips.go).
//
// With --release, an undo (undorelease.go) and a range go by the offsets that the sidecars have recorded for it (release.go).
// They take several releases at once (releaseset.go), and first wait for them to leave the group (releasewait.go).
// They leave out what precedes an unknown beginning (releaseunknown.go).
//
// # Changing a running group
//
// The sidecars themselves change a group whose members run. The subcommand sends them a command for a pause (pause.go,
// pauseoutput.go), a rate limit (throttle.go) or a live seek (live.go, liveoutput.go). It then only watches whether the
// members follow (progress.go, follow.go, partitionseek.go, seekverdict.go), so interrupting it cancels nothing.
//
// These commands name the members that they stop (members.go, impact.go), fit themselves to the group's framework
// (frameworks.go), remove only stalled members unless told otherwise (removal.go), and report members that do not
// survive the change (memberwatch.go).
//
// They show the offsets that the sidecars find for partitions without one, and name those that get none (starts.go). If
// such a partition is paused, it stays so (pauseawaiting.go). A pause and a resume share controlchange.go with a throttle,
// and like it wait for Kafka's copy (pausecopy.go).
//
// # Range files
//
// A seek can save what it skips (save.go, savecommitted.go), and says how to backfill that (backfillhint.go).
//
// 'groups range' (range.go) finds a group's backlog (rangebacklog.go), or the offsets of a window: by the records'
// timestamps (rangewritten.go), or from the histories that an undo reads (rangehistory.go, rangeprocessed.go).
package groups
