// Package production has what a backfill needs of its real group, and what the commands that write a range file need.
//
// A backfill by key takes its ranges from the group's offsets (backlog.go), needs the group to stay stopped at their starts
// (check.go), and moves it last (advance.go). The only other offsets that this package stores are first ones, in empty
// partitions (empty.go). It reads the group from the brokers, unless its offsets are private (private.go), or else from a
// sidecar (client.go). Its messages include the commands that the operator may need next (commands.go).
package production
