package ownership

import (
	"crypto/sha256"
	"maps"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Anyone can reset an unclaimed group in Kafka. A member that has started from an outdated offset is made to rejoin,
// but nothing makes an assign() consumer fetch its offsets again. So while an unclaimed mirrored group has no members,
// a consumer's offset fetch waits for a comparison with upstream, or gets a retriable error.

const (
	fetchRetryWindow   = 5 * time.Second // covers the clients' default backoffs
	maxTimedOutFetches = 256             // remembered for one group
)

// needsComparison reports whether a request must wait for a Read because others may have committed upstream. The entry
// may be nil.
func (m *Machine) needsComparison(e *entry, id string, req kmsg.Request) bool {
	// A fetch counts even if it names no topics, because that is how franz-go's consumers ask.
	wanted := intentOf(req)
	fetchesEmptyGroup := wanted == toFetch && m.state.Info(id).Members == 0 && m.mirrorsOwnOffsets(id)
	isFirstJoin := wanted.joins() && m.isMemberless(id)
	if !fetchesEmptyGroup && !isFirstJoin {
		return false
	}

	keptOut := e != nil && e.claim.isHeld() && !e.claim.hadGap
	return !keptOut && m.mayImport(id) && !m.isDenied(e) && !m.state.UsesOnlyLocalTopic(req, m.cfg.Topics)
}

// wasReadFor reports whether a Read has begun and ended since the request arrived. An earlier one does not count,
// because a partition can move from a direct consumer at any moment. The entry may be nil.
func (e *entry) wasReadFor(r *Request) bool {
	return e != nil && r.Wait.Ticket != 0 && e.demand.readStart > r.Wait.Ticket
}

// mustBeCompared reports whether a request that waits for a Read is a consumer's fetch that cannot do without it.
// Members that are known only from the log do not count, because they may have died long ago.
func (m *Machine) mustBeCompared(r *Request) bool {
	isConsumerFetch := intentOf(r.Body) == toFetch && r.ClientID != api.CommandClientID
	return isConsumerFetch && m.isMirrored(r.Group) && !m.hasHeardFromMember(r.Group)
}

// fetchesTimeOut reports whether one of a group's fetches has recently waited for a Read in vain.
func (m *Machine) fetchesTimeOut(id string) bool {
	e := m.entries[id]
	return e != nil && m.now.Sub(e.demand.timedOutAt) < ErrorGap
}

// timedOutFetches lets the retry of a fetch use the Read that its first attempt has started. Otherwise a Read that takes
// longer than Config.RequestTimeout would never be recent enough.
type timedOutFetches map[fetchKey]timedOutFetch

// fetchKey is equal for identical requests on one connection.
type fetchKey struct {
	session group.Session
	body    [sha256.Size]byte
}

func fetchKeyOf(r *Request) fetchKey {
	return fetchKey{session: r.Session, body: sha256.Sum256(r.Body.AppendTo(nil))}
}

type timedOutFetch struct {
	ticket uint64
	at     time.Time
}

// saveTicket keeps the ticket of a fetch that has timed out.
func (m *Machine) saveTicket(e *entry, r *Request) {
	if e.demand.timedOut == nil {
		e.demand.timedOut = timedOutFetches{}
	}
	if len(e.demand.timedOut) < maxTimedOutFetches {
		e.demand.timedOut[fetchKeyOf(r)] = timedOutFetch{ticket: r.Wait.Ticket, at: m.now}
	}
}

// restoreTicket sets a new fetch's ticket to that of the one that it retries, if any. The entry may be nil.
func (m *Machine) restoreTicket(e *entry, r *Request) {
	if e == nil || len(e.demand.timedOut) == 0 || r.Wait.Ticket != 0 {
		return
	}

	maps.DeleteFunc(e.demand.timedOut, func(_ fetchKey, fetch timedOutFetch) bool {
		return m.elapsed(fetch.at) > fetchRetryWindow
	})

	key := fetchKeyOf(r)
	r.Wait.Ticket = e.demand.timedOut[key].ticket
	delete(e.demand.timedOut, key)
}
