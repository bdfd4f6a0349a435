// Package backfill implements 'backfill', which processes a range file or a backlog with several workers on this machine.
//
// By offset, it subtracts the finished ranges from the file (ledger.go), splits the rest into parts, and prints the plan
// (plan.go). Each attempt at a part is a 'worker run' process (process.go). One loop starts them, repeats the parts that
// fail, and records the others (launcher.go). Offsets that cannot be processed are left out, and fail the
// run at its end (missing.go). Until the first copy has joined its worker, the real group is watched (production.go).
//
// With --by-key, it waits until the group has stopped, and starts at its offsets (bykey.go, lock.go). Every part has all
// ranges, but only some keys (keyplan.go, sample.go). The only progress that is kept is the group's own offsets, which
// move last (advance.go).
//
// Package part decides whether a part is done.
//
// With -o json, the plan and the result are collected in result.go.
package backfill
