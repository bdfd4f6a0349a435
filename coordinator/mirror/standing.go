package mirror

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
)

// Groups that the upstream refuses to serve, or that are refused here because of their members or kind there; and the texts on
// them for the log and reports. An error for a part of an answer is an answer too: there are no offsets, there never will be, or
// they come later. Only in the last case do clients wait, and not for ever.

const (
	insists   = 10 * time.Second // an error that lasts this long counts as the answer
	loads     = 10 * time.Minute // unless a coordinator is about to answer: Kafka may load for long where many commit
	unfounded = 30 * time.Second // but without a topic that it could load there is nothing to wait for
	insistGap = time.Minute      // without a question, after which the time starts anew
)

// errNoRight: the sidecars may not use the group at the upstream, or it does not serve the group.
var errNoRight = errors.New("the sidecars cannot use the group in the upstream cluster")

// ErrOccupied: the group has members at the upstream, which bypass the sidecars.
var ErrOccupied = errors.New("the group has members in the upstream cluster")

func codeError(code int16) error {
	if code == 0 {
		return nil
	}
	return markNoRight(kerr.ErrorForCode(code))
}

// markNoRight marks errors for missing rights; other errors may pass.
func markNoRight(err error) error {
	if LacksRight(err) {
		return fmt.Errorf("%w: %w", errNoRight, err)
	}
	return err
}

// LacksRight says that an error is the upstream's answer to somebody without the right to a group.
func LacksRight(err error) bool {
	return errors.Is(err, kerr.GroupAuthorizationFailed) || needsLogin(err)
}

// needsLogin reports whether the upstream requires a login and the sidecar has none (upstream.ErrLoginRequired).
func needsLogin(err error) bool { return errors.Is(err, kerr.SaslAuthenticationFailed) }

// IsMoving says that the upstream has no coordinator for a group at the moment.
func IsMoving(err error) bool {
	return errors.Is(err, kerr.NotCoordinator) || errors.Is(err, kerr.CoordinatorNotAvailable) || errors.Is(err, kerr.CoordinatorLoadInProgress)
}

// isAnswer tells an error that the upstream has answered from a missing answer.
func isAnswer(err error) bool {
	var refused *kerr.Error
	return errors.As(err, &refused) && !IsMoving(err) || errors.Is(err, api.ErrUndecodable)
}

// insistence is an error that the upstream repeats for a group.
type insistence struct {
	since, last time.Time
	told        bool
	err         error // of the last attempt; nil if the import succeeded despite it
	unanswered  bool  // the attempts got no response, so no time limit applies
}

// track records a failed attempt for a group. The caller holds mu.
func (m *Mirror) track(id string, err error, unanswered bool) *insistence {
	now, i := time.Now(), m.insisting[id]
	if i == nil || now.Sub(i.last) > insistGap || i.unanswered != unanswered {
		i = &insistence{since: now, unanswered: unanswered, told: i != nil && i.told && i.unanswered == unanswered}
		m.insisting[id] = i
	}
	i.last, i.err = now, err
	return i
}

// insistOnRead is insist for an attempt to import a group's offsets. It also reports attempts that keep failing without a
// response, such as timeouts. They never count as an answer, because the upstream may have offsets.
func (m *Mirror) insistOnRead(id string, err error) time.Duration {
	if err == nil || isAnswer(err) || IsMoving(err) ||
		errors.Is(err, ErrOccupied) || errors.Is(err, errEnded) || errors.As(err, new(OtherTypeError)) {
		return m.insist(id, err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if i := m.track(id, err, true); i.last.Sub(i.since) >= insists/2 && !i.told {
		i.told = true
		m.logger.Warn("cannot import the group's offsets, retrying", "group", id, "err", err, "hint", waitingHint)
	}
	return 0
}

const (
	waitingHint = "a group that is new to the sidecars waits for the import; run 'offset-sidecar doctor', " +
		"or set --upstream-offsets off to ignore upstream offsets"
	loginHint  = "set --upstream-config to a client properties file with a login"
	markerHint = "offsets are still mirrored, but the upstream cluster cannot show that these sidecars are running: " +
		"--auto-recover does nothing, and sidecars that return after being replaced do not notice"
)

// isWaiting reports whether the group's import has been failing for long enough to be shown.
func (i *insistence) isWaiting() bool {
	return i != nil && i.err != nil && i.told && time.Since(i.last) < insistGap
}

// insist notes the upstream's answer for a group, and gives the time for which the answers have been errors.
func (m *Mirror) insist(id string, err error) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !isAnswer(err) && !IsMoving(err) {
		delete(m.insisting, id)
		return 0
	}
	i := m.track(id, err, false)
	now := i.last
	if now.Sub(i.since) >= insists/2 && !i.told {
		i.told = true
		m.logger.Warn("upstream error delays the group's import",
			"group", id, "err", err, "at_most_until", i.since.Add(patienceWith(err)).Format(time.RFC3339),
			"hint", "the group's requests are rejected until the error clears or the deadline passes, "+
				"so that its consumers do not repeat or skip records")
	}
	return now.Sub(i.since)
}

// patienceWith is the time after which an error counts as the answer.
func patienceWith(err error) time.Duration {
	if IsMoving(err) {
		return loads
	}
	return insists
}

// denial is a group that is served without its offsets at the upstream.
type denial struct {
	again time.Time // when to try again
	err   error     // the upstream's error
}

// deny lets a group be served without its offsets at the upstream for a while.
func (m *Mirror) deny(id string, err error) {
	m.mu.Lock()
	if !m.isActive() { // forget has run
		m.mu.Unlock()
		return
	}
	before, told := m.denied[id]
	told = told && LacksRight(before.err) == LacksRight(err) && needsLogin(before.err) == needsLogin(err)
	again := privateFor
	if id == m.OwnGroup() {
		again = markEvery // without this group nobody knows that these sidecars live
	}
	m.denied[id] = denial{time.Now().Add(again), err}
	m.count()
	m.mu.Unlock()
	switch {
	case told, needsLogin(err) && id == m.OwnGroup(): // the upstream client logs a missing login
	case needsLogin(err):
		m.logger.Warn("upstream requires a login and the sidecar has none: the group ignores its existing offsets",
			"group", id, "err", err, "hint", loginHint)
	case id == m.OwnGroup() && LacksRight(err):
		m.logger.Warn("missing upstream ACLs for the sidecars' own group", "group", id,
			"hint", "grant READ on the group and on the topic "+group.OffsetsTopic+"; until then "+markerHint)
	case id == m.OwnGroup():
		m.logger.Warn("upstream rejects the sidecars' own group", "group", id, "err", err, "hint", markerHint)
	case LacksRight(err):
		m.logger.Warn("missing upstream ACLs for the group", "group", id,
			"hint", "grant READ and DESCRIBE on the group; until then its offsets are neither imported nor mirrored, "+
				"as with --upstream-offsets off")
	default:
		m.logger.Error("serving the group without its upstream offsets",
			"group", id, "err", err, "asked_again_in", again.String(),
			"hint", "its offsets are neither imported nor mirrored, as with --upstream-offsets off; "+
				"partitions with no offset in the sidecars start at auto.offset.reset")
	}
}

// isDenied says that a group is served without its offsets at the upstream for now.
func (m *Mirror) isDenied(id string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return time.Now().Before(m.denied[id].again)
}

// denial is the upstream's error for a group that is denied.
func (m *Mirror) denial(id string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.denied[id].err
}

// allow notes that the upstream has accepted a request for a group.
func (m *Mirror) allow(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, denied := m.denied[id]; denied {
		delete(m.denied, id)
		m.count()
		m.logger.Info("upstream access to the group restored", "group", id)
	}
}

// occupation is the reason why a group is not served here.
type occupation struct {
	asked time.Time // the last request for the group
	held  bool      // by sidecars, not by consumers
	other error     // it is of another kind there: consumers are refused for good
}

// occupy notes the members at the upstream that keep a group from being served here: consumers or, if held, other sidecars.
// It gives ErrOccupied if there are any.
func (m *Mirror) occupy(id string, members []string, held bool) error {
	m.mu.Lock()
	if !m.isActive() { // forget has run
		m.mu.Unlock()
		return errEnded
	}
	before, told := m.occupied[id]
	told = told && (before.held == held && before.other == nil || len(members) == 0)
	if len(members) > 0 {
		m.occupied[id] = occupation{asked: time.Now(), held: held}
	} else {
		delete(m.occupied, id)
	}
	m.count()
	m.mu.Unlock()
	who := strings.Join(members, ", ")
	switch {
	case len(members) == 0 && told:
		m.logger.Info("upstream members have left the group", "group", id)
	case len(members) == 0 || told:
	case held:
		m.logger.Warn("group is claimed by other sidecars", "group", id, "sidecars", who,
			"hint", "they belong to another sidecar cluster, or were killed and lost their data; "+
				"the group waits until their claim ends, at most "+ClaimSession.String()+" after they stop")
	default:
		m.logger.Error("group has members that bypass the sidecars", "group", id, "members", who,
			"hint", "stop them or connect them to a sidecar; until they leave, the group's requests are rejected "+
				"so that no partition is assigned twice")
	}
	if len(members) > 0 {
		return ErrOccupied
	}
	return nil
}

// Bar notes that consumers are refused, as the group is of another kind at the upstream.
func (m *Mirror) Bar(id string, other OtherTypeError) {
	if m.none {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.occupied[id] = occupation{asked: time.Now(), other: other}
	m.count()
}

// Standing is what keeps the upstream and the sidecars from sharing a group.
type Standing struct {
	Denied   bool   `json:"denied"`             // there is no right to the group there
	NoLogin  bool   `json:"no_login,omitempty"` // it is denied because the sidecar has no upstream login
	Occupied bool   `json:"occupied"`           // it has members there, so it is not served here
	Held     bool   `json:"held"`               // those are other sidecars
	Refused  string `json:"refused"`            // why consumers of the classic protocol cannot join it; empty: they can
	Trouble  string `json:"trouble"`            // why its offsets do not reach the upstream; empty: they do, or are not meant to
}

// Standing gives that of a group.
func (m *Mirror) Standing(id string) Standing {
	m.mu.Lock()
	defer m.mu.Unlock()
	why, occupied := m.occupied[id]
	denied := m.denied[id]
	s := Standing{Denied: time.Now().Before(denied.again), Occupied: occupied, Held: why.held, Trouble: m.troubles[id]}
	if why.other != nil {
		s.Refused = why.other.Error()
	}
	s.NoLogin = s.Denied && needsLogin(denied.err)
	if i := m.insisting[id]; !s.Denied && s.Trouble == "" && i.isWaiting() {
		s.Trouble = fmt.Sprintf("the group's offsets cannot be imported from the upstream cluster (%v): %s", i.err, waitingHint)
	}
	if s.Denied && !LacksRight(denied.err) {
		s.Denied = false
		s.Trouble = "the upstream cluster does not return the group's offsets, so they are kept only in the sidecars: " +
			denied.err.Error()
	}
	if other := (OtherTypeError{}); errors.As(why.other, &other) && other.Type != ConsumerGroup { // members are not the obstacle
		s.Occupied, s.Trouble = false, other.Error()+", which consumers cannot join: choose another group.id"
	}
	return s
}

// count updates the metrics of refused and denied groups. The caller holds mu.
func (m *Mirror) count() {
	denied := len(m.denied)
	if _, own := m.denied[m.OwnGroup()]; own {
		denied--
	}
	m.metrics.Set(tracing.GroupsDenied, int64(denied))
	m.metrics.Set(tracing.GroupsRefused, int64(len(m.occupied)))
}

// reconsider tries again to mirror denied groups; with now, all of them. Groups without recent requests are forgotten.
func (d *dispatcher) reconsider(now bool) {
	var again []string
	d.mu.Lock()
	for id, denied := range d.denied {
		_, known := d.known[id]
		switch {
		case known && (now || time.Since(denied.again) > 0):
			d.denied[id] = denial{err: denied.err}
			again = append(again, id)
		case !known && time.Since(denied.again) > unasked:
			delete(d.denied, id)
		}
	}
	maps.DeleteFunc(d.occupied, func(_ string, o occupation) bool {
		since := time.Since(o.asked)
		return since > unasked || o.other != nil && since > unbarred
	})
	maps.DeleteFunc(d.insisting, func(_ string, i *insistence) bool { return time.Since(i.last) > unasked })
	d.count()
	d.mu.Unlock()
	for _, id := range again {
		d.job(id)
	}
}

// Counts are the numbers of groups by their state at the upstream.
type Counts struct {
	Held        int // by the placeholder
	Occupied    int // by others, and not served here
	Troubled    int // whose offsets do not reach the upstream
	Waiting     int // for an answer other than an error
	Kept        int // here alone, as the upstream answers with an error
	Denied      int // without the right to read and write there
	NoLogin     int // that ignore their upstream offsets because the sidecar has no login
	Unprotected int // with members here that are not held there
}

// Counts gives them, and the time for which the upstream has lacked the oldest change.
func (m *Mirror) Counts() (n Counts, lag time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n = Counts{Held: m.held, Occupied: len(m.occupied), Troubled: len(m.troubles), Unprotected: len(m.unprotected)}
	for id, d := range m.denied {
		switch {
		case id == m.OwnGroup():
		case needsLogin(d.err):
			n.NoLogin++
		case LacksRight(d.err):
			n.Denied++
		default:
			n.Kept++
		}
	}
	for id, i := range m.insisting {
		if _, denied := m.denied[id]; !denied && i.isWaiting() {
			n.Waiting++
		}
	}
	return n, m.lag
}

// failing returns the number of groups whose offsets are not imported or not mirrored.
func (n Counts) failing() int { return n.Troubled + n.Waiting + n.Kept + n.Denied + n.NoLogin }

// isBehind reports whether lag exceeds the usual delay between writes.
func (m *Mirror) isBehind(lag time.Duration) bool { return lag >= m.Config.Every+time.Second }

// Degraded reports whether Summary names a problem that an operator should look at.
func (m *Mirror) Degraded() bool {
	n, lag := m.Counts()
	return m.isActive() && (m.isBehind(lag) || n.failing()+n.Occupied > 0)
}

// summaryDegraded is a wire constant: the doctor command of released versions warns if a Summary contains it.
const summaryDegraded = "behind"

// Summary describes the state of the groups' offsets at the upstream.
func (m *Mirror) Summary() string {
	if !m.Config.Modes.Any() {
		return "not mirrored (--upstream-offsets off)"
	}
	if !m.isActive() {
		return "managed by the active sidecar"
	}
	parts := []string{"up to date"}
	n, lag := m.Counts()
	if m.isBehind(lag) {
		parts[0] = fmt.Sprintf("%s by %d s", summaryDegraded, lag/time.Second)
	} else if n.failing()+n.Occupied > 0 {
		parts[0] = summaryDegraded + " for some groups"
	}
	for _, of := range []struct {
		n    int
		text string
	}{
		{n.Held, "%s claimed"},
		{n.Occupied, "%s blocked by upstream members"},
		{n.Troubled, "%s whose offsets cannot be mirrored"},
		{n.Waiting, "%s waiting for an offset import that keeps failing"},
		{n.Kept, "%s kept local because of an upstream error"},
		{n.Denied, "%s without upstream ACLs"},
		{n.NoLogin, "%s ignoring existing offsets because the sidecar has no login"},
		{n.Unprotected, "%s with members but no claim"},
	} {
		if of.n > 0 {
			parts = append(parts, fmt.Sprintf(of.text, phrase.Quantity(of.n, "group")))
		}
	}
	return strings.Join(parts, ", ")
}
