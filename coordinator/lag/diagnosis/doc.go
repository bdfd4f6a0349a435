// Package diagnosis decides the [health.Status] of a consumer group in one partition. It has no clock and makes no
// requests.
//
// Start with rules.go, which is the whole decision: an ordered list of rules, each with one sentence.
//
// Each scan takes a partition through four steps. Only the first and the last change anything.
//
//  1. [Facts.Remember] adds an [Observation] to the few facts that are kept between scans.
//  2. [Facts.Measure] turns the facts into a [Situation], which has the terms that the rules use.
//  3. [Judge] returns the [Verdict] of the first rule that applies.
//  4. [Facts.RememberVerdict] notes what later scans need of it, such as a standing alarm.
//
// A group has the [Worst] status of its partitions. A report is newer than the last scan, so it passes each status
// through [Revise] or [ReviseGroup].
//
// To change a rule, change its function and its sentence, and add a row to rules_test.go. A test then shows what to
// change in the manual.
package diagnosis
