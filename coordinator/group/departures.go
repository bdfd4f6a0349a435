package group

// Departure is a member that has left its group while it had an assignment. A consumer that closes as it crashes may
// come and go between two overviews, so this is the only trace of it.
type Departure struct {
	At         int64 // Unix milliseconds
	Member     string
	Assignment []byte // as in an OverviewMember; nil if unknown
}
