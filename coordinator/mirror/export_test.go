package mirror

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// Intervals and limits that the tests in package mirror_test refer to.
const (
	AskedFor       = askedFor
	ClaimAgain     = claimAgain
	ClaimIdle      = claimIdle
	InsistGap      = insistGap
	Insists        = insists
	LeaseSession   = leaseSession
	Loads          = loads
	LooksForOthers = looksForOthers
	MarkEvery      = markEvery
	NoRoom         = noRoom
	PrivateFor     = privateFor
	RefreshEvery   = refreshEvery
	RetrySlowest   = retrySlowest
	SettledFor     = settledFor
	ToldLimit      = toldLimit
	Unfounded      = unfounded
	UnheardFor     = unheardFor
	UnstableAgain  = unstableAgain
)

// Limits that tests may change.
var (
	MaxClaims   = &maxClaims
	LaterAtOnce = &laterAtOnce
)

// ReadState runs f on the event loop, for the tests in package mirror_test.
func (m *Mirror) ReadState(f func(*group.State)) { m.loop.Look(f) }
