package pace

import (
	"maps"
	"slices"
	"time"
)

const (
	// ReportInterval is how often a sidecar renews its share.
	ReportInterval = 500 * time.Millisecond
	// shareLifetime is how long a sidecar that has stopped reporting keeps its share from the others.
	shareLifetime = 5 * time.Second

	// A sidecar gets what it needs times headroom, and its part of the reserve, so that it need not wait for a new record.
	headroom = 1.1
	reserve  = 0.02
)

// Ledger divides a rate among sidecars. Needs and shares are fractions of that rate, and the shares never add up to more
// than 1. The zero value is ready to use.
type Ledger struct{ accounts map[string]account }

type account struct {
	wanted, share float64
	reportedAt    time.Time
}

// Renew returns a sidecar's new share, which is at most ceiling. Sidecars that need little get that, and the others
// split the rest evenly. A share is given to another sidecar only after its holder has been told.
func (l *Ledger) Renew(now time.Time, sidecar string, need, ceiling float64) float64 {
	if l.accounts == nil {
		l.accounts = map[string]account{}
	}
	maps.DeleteFunc(l.accounts, func(_ string, a account) bool { return now.Sub(a.reportedAt) > shareLifetime })

	own := account{wanted: need * headroom, reportedAt: now}
	l.accounts[sidecar] = own

	free := 1.0
	for _, a := range l.accounts {
		free -= a.share
	}
	own.share = max(0, min(l.fairShare(own.wanted), free, ceiling))
	l.accounts[sidecar] = own
	return own.share
}

// fairShare returns the share of a sidecar once all have reported. What nobody wants is split evenly.
func (l *Ledger) fairShare(wanted float64) float64 {
	var all []float64
	for _, a := range l.accounts {
		all = append(all, a.wanted)
	}
	slices.Sort(all)

	sidecars := float64(len(all))
	left := 1 - reserve
	for i, other := range all {
		if even := left / float64(len(all)-i); other > even {
			return reserve/sidecars + min(wanted, even)
		}
		left -= other
	}
	return wanted + (reserve+left)/sidecars
}
