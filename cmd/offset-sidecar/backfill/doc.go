// Package backfill implements 'backfill', which processes a range file with several workers on this machine.
//
// It subtracts the finished ranges from the file (ledger.go), splits the rest into parts, and prints the plan
// (plan.go). Each attempt at a part is a 'worker run' process (process.go). One loop starts them, repeats the parts that
// fail, and records the others (launcher.go). Offsets that cannot be processed are left out, and fail the
// run at its end (missing.go). Until the first copy has joined its worker, the real group is watched (production.go).
//
// With --by-key, every part has all ranges, but only some keys (keyplan.go, sample.go). Production must stand still, and
// every result says what to do with it next (nextstep.go).
//
// Package part decides whether a part is done.
package backfill
