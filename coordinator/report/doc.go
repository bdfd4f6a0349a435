// Package report describes consumer groups for operators: what a group is doing, why, and how to fix it. Its types are
// the JSON behind 'groups list', 'groups explain' and the dashboard.
//
// # Building a report
//
// A report travels as the value of a group config ([api.ReportConfig]), so any sidecar can request it from the active
// one. A [Report] on one group is built in three steps:
//
//  1. The coordinator's event loop copies the group's state into it.
//  2. [Report.Complete], still on the active sidecar but off the loop, adds the results of package lag and asks the
//     upstream cluster about groups that it owns (upstream.go) and about open transactions (opentxns.go).
//  3. The sidecar that serves the operator adds the current log offsets and its own refusals, then calls
//     [Report.Explain].
//
// A [List] summarizes all groups. [List.Fill] visits a few groups at a time, so that it never delays a commit.
//
// # Explanations
//
// Explain only reads the report, so it is tested without a coordinator. problems.go runs a check for each kind of
// problem, worst first. The first problem is the verdict. The summary names them all and then describes the group's
// state (explain.go). It calls the group healthy only if there are none and its status is known. conditions.go decides
// the status that the group shows.
//
// Advice is data (advice.go): each [Step] belongs to a problem, and has a text and at most one command, as arguments.
// A problem's steps lead to recovery if they are followed in order. A command that skips or deletes has --execute only
// if it also has a placeholder, so pasting it changes nothing. badrecord.go and hotpartition.go have the longer
// sequences of steps.
//
// The summary consists of full sentences, which are joined and never cut apart. Notes, the status reason and advice
// start in lower case and have no final period, because they are printed as list items.
//
// # History
//
// [RebalanceHistory] and [RefusalHistory] remember recent events. They are bounded, are not replicated, and are lost on
// restart.
package report
