// Package production reads the real group of a backfill, and never moves it.
//
// A backfill by key takes its ranges from the group's offsets (backlog.go), and needs the group to stay stopped at their
// starts (check.go). The only offsets that this package stores are first ones, in empty partitions (empty.go). It reads the
// group from the brokers, unless its offsets are private (private.go), or else from a sidecar (client.go). Its messages
// include the commands that the operator may need next (commands.go).
package production
