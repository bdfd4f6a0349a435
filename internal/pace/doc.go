// Package pace spaces out the records that consumers get, for a group's rate limit and for 'backfill --rate'.
//
// A [Bucket] counts records against a rate. A [Limiter] lets connections take turns at one, and a [Ledger] divides a
// group's rate among its sidecars. [Trim] shortens a partition of a Fetch response to its first records, and
// [StopAt] to those before an offset, for the gate of a rewind.
//
// Nothing here can skip a record: it changes no offset and keeps no records. A client asks again for what it did not get.
package pace
