package ownership

import (
	"crypto/sha256"
	"maps"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// intent is what a waiting request wants to do with a group that has to be imported. Higher ones take precedence.
type intent uint8

const (
	noIntent intent = iota
	toFetch         // the upstream cluster can serve this, so that a lag monitor does not cause claims
	toCommit
	toJoinConsumer // with KIP-848
	toJoinClassic
)

func (i intent) joins() bool { return i >= toJoinConsumer }

func intentOf(req kmsg.Request) intent {
	joins, _ := api.Joins(req)
	switch {
	case joins && req.Key() == int16(kmsg.JoinGroup):
		return toJoinClassic
	case joins:
		return toJoinConsumer
	case api.TraitsOf(req).WritesOffsets:
		return toCommit
	case api.TraitsOf(req).Fetches:
		return toFetch
	}
	return noIntent
}

// demand describes the requests that wait for a group, and the last Read that they can use. The Machine does not keep
// the requests. Each is routed again when the group is woken, and renews the demand if it must still wait.
type demand struct {
	// until is when the last request times out. After that, the intent and the topics mean nothing.
	until    time.Time
	intent   intent     // the highest among the requests that wait for an import; if it is cleared, they ask again
	topics   []string   // that the request with this intent names
	topicIDs [][16]byte // likewise, if their names are unknown

	needs group.Needs // of the request with this intent

	consumerAt    time.Time // when a running consumer's request last had to wait for an import
	commitWokenAt time.Time // when a Read last ended that a commit had waited for

	timedOut   timedOutFetches
	timedOutAt time.Time // when a fetch last timed out

	imported     period        // the last import may be reused
	readStart    uint64        // the sequence number at which the last successful Read began
	readEnd      uint64        // the one at which it ended, or a Describe that requests waited for
	upstreamType api.GroupType // according to that Read
}

// extend records that a request waits until the given time.
func (d *demand) extend(until time.Time) { d.until = later(d.until, until) }

// askForTopics has the Read cover the topics of a request, unless one with a higher intent is waiting. A request
// without an intent, such as a heartbeat, counts as a fetch.
func (d *demand) askForTopics(req kmsg.Request, topics group.Topics) {
	wanted := intentOf(req)
	if wanted < d.intent {
		return
	}

	d.intent = max(wanted, toFetch)
	d.needs = group.NeedsOf(req)
	d.topics = group.TopicsOf(req, topics)
	d.topicIDs = group.UnnamedTopics(req, topics)
}

// noteRead records the sequence numbers of a successful Read.
func (d *demand) noteRead(start, end uint64) {
	d.readStart = start
	d.readEnd = end
}

// satisfyByRead records a Read that has found no others in the group.
func (d *demand) satisfyByRead(start, end uint64, upstreamType api.GroupType, now time.Time) {
	if d.intent == toCommit {
		d.commitWokenAt = now
	}
	d.intent = noIntent
	d.noteRead(start, end)
	d.upstreamType = upstreamType
}

// satisfyByDescribe records the description of a group that the upstream cluster owns.
func (d *demand) satisfyByDescribe(end uint64) {
	d.intent = noIntent
	d.readEnd = end
}

// noteImport lets requests go ahead without another import for ImportValidFor.
func (d *demand) noteImport(now time.Time) { d.imported.restart(now) }

// expireImport ends that time early.
func (d *demand) expireImport() { d.imported.end() }

// isAwaited reports whether a request may be waiting for the group.
func (m *Machine) isAwaited(e *entry) bool { return e.demand.until.After(m.now) }

// wantsImport reports whether a request is waiting for the group to be read.
func (m *Machine) wantsImport(e *entry) bool { return e.demand.intent != noIntent && m.isAwaited(e) }

// wasJustImported reports whether the last import is less than ImportValidFor old. The entry may be nil.
func (m *Machine) wasJustImported(e *entry) bool {
	return e != nil && e.demand.imported.holds && e.demand.imported.length(m.now) < ImportValidFor
}

const (
	fetchRetryWindow   = 5 * time.Second // covers the clients' default backoffs
	maxTimedOutFetches = 256             // remembered for one group
)

// timedOutFetches lets the retry of a fetch use the Read that its first attempt has started. Otherwise a Read that
// takes longer than Config.RequestTimeout would never be recent enough.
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

// noteTimedOutFetch records that a fetch has waited in vain, and keeps its ticket for its retry.
func (d *demand) noteTimedOutFetch(r *Request, now time.Time) {
	d.timedOutAt = now

	if d.timedOut == nil {
		d.timedOut = timedOutFetches{}
	}
	if len(d.timedOut) < maxTimedOutFetches {
		d.timedOut[fetchKeyOf(r)] = timedOutFetch{ticket: r.Wait.Ticket, at: now}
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
