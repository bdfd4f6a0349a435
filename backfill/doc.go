// Package backfill has no code. Its subpackages are the data and the rules of a backfill:
//
//	rangefile  the files that name the offsets to process
//	part       decides which records a worker delivers, and whether its part is done
//	filter     applies those rules to the requests that pass through a worker's proxy
//
// The commands that start and supervise the workers are in cmd/offset-sidecar/backfill.
package backfill
