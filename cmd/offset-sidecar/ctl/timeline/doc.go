// Package timeline decides what 'groups undo' restores and what 'groups range' selects.
//
// It has no clock, flags or output, and makes no requests. Its callers pass [Histories] and, where the rules decide what
// to read next, a function that reads it. Each result has the reasons for it. In doubt, a record is repeated rather than
// left out.
//
// # Undo
//
// [PlanUndo] (undo.go) returns an offset and a [Reason] for each partition:
//
//   - Where the sidecars' history covers the time, Kafka's may only lower the offset (merge.go).
//   - In a gap of that history (gaps.go), Kafka's decides, unless its commit may be from before a rewind.
//   - If the commits that both histories have show that the broker's clock is off (clock.go), Kafka's offset is the
//     lowest that the time may stand for (kafka.go).
//
// # Ranges
//
// [Written] (range.go) has every record with a timestamp in the window, if it was written within five minutes (log.go).
// [Consumption.Processed] starts at the group's lowest offset in the window (consumption.go), and has all that was written
// by its end, up to the group's furthest commit. A [Range] says what it may lack.
//
// [OfRelease] (release.go) checks the offsets that the sidecars have recorded for a release against the log.
//
// A plan also names the records in it that an operator has skipped (skips.go).
//
// The tests check these rules against random lives of a group, whose true past they know (life_test.go).
package timeline
