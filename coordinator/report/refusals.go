package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Rejected clients are remembered for reports. Like the rebalance history, this is not persisted.

// maxRefusals is the number of refusals kept per group, and reported across all groups.
const maxRefusals = 10

// retryWindow is the time within which a refusal recurs if its client retries. It replaces recentWindow for one that
// says that the coordinator is unavailable, which all clients retry.
const retryWindow = time.Minute

// lateCommitMargin is how long after a refusal the offsets of an earlier transaction may still appear in a report.
const lateCommitMargin = time.Minute

// Limits on logging refusals.
const (
	RefusalLogInterval = 10 * time.Minute // between log lines for the same group and reason
	MaxRefusalLogLines = 256              // per interval, because clients can invent any number of group names
)

// Refusal records why and how often a client was rejected.
type Refusal struct {
	group.Rejection
	Pod   string    `json:"pod,omitempty"` // the client's pod, if known
	Since time.Time `json:"since"`         // first occurrence
	At    time.Time `json:"at"`            // last occurrence
	Count int       `json:"count"`         // how often it has occurred
}

// RefusalHistory holds recent refusals. It is safe for concurrent use, because the proxy adds rejected producers.
type RefusalHistory struct {
	mu       sync.Mutex
	byGroup  map[string][]Refusal // newest last; at most maxRememberedGroups groups
	loggedAt map[refusalLogKey]time.Time
}

// refusalLogKey is the key by which log lines about refusals are rate-limited.
type refusalLogKey struct {
	group  string
	reason group.RejectReason
}

// Add remembers a refusal and reports whether it should be logged.
func (h *RefusalHistory) Add(now time.Time, r group.Rejection) (shouldLog bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byGroup == nil {
		h.byGroup, h.loggedAt = map[string][]Refusal{}, map[refusalLogKey]time.Time{}
	}
	history, known := h.byGroup[r.Group]
	if !known {
		evictOldest(h.byGroup, func(history []Refusal) time.Time { return history[len(history)-1].At })
	}
	entry := Refusal{Rejection: r, Since: now, At: now, Count: 1}
	if i := slices.IndexFunc(history, func(f Refusal) bool {
		return f.Client == r.Client && f.Host == r.Host && f.Asked == r.Asked && f.Reason == r.Reason
	}); i >= 0 {
		entry.Since, entry.Count = history[i].Since, history[i].Count+1
		history = slices.Delete(history, i, i+1)
	}
	history = append(history, entry)
	h.byGroup[r.Group] = slices.Delete(history, 0, max(0, len(history)-maxRefusals))

	maps.DeleteFunc(h.loggedAt, func(_ refusalLogKey, at time.Time) bool { return now.Sub(at) >= RefusalLogInterval })
	key := refusalLogKey{r.Group, r.Reason}
	if _, logged := h.loggedAt[key]; logged || len(h.loggedAt) >= MaxRefusalLogLines {
		return false
	}
	h.loggedAt[key] = now
	return true
}

// evictOldest deletes the least recently updated group if the map has reached maxRememberedGroups.
func evictOldest[V any](all map[string]V, at func(V) time.Time) {
	if len(all) < maxRememberedGroups {
		return
	}
	oldest, oldestTime := "", time.Time{}
	for id, history := range all {
		if at := at(history); oldestTime.IsZero() || at.Before(oldestTime) {
			oldest, oldestTime = id, at
		}
	}
	delete(all, oldest)
}

// Of returns a group's refusals, newest last.
func (h *RefusalHistory) Of(id string) []Refusal {
	h.mu.Lock()
	defer h.mu.Unlock()
	return append([]Refusal{}, h.byGroup[id]...)
}

// Recent returns the lastSerious refusal of each group that has one.
func (h *RefusalHistory) Recent(now time.Time) map[string]Refusal {
	h.mu.Lock()
	defer h.mu.Unlock()
	recent := map[string]Refusal{}
	for id, history := range h.byGroup {
		if f := lastSerious(history, now); f != nil {
			recent[id] = *f
		}
	}
	return recent
}

// lastSerious returns a group's last refusal that needs an operator's attention, or nil. It ignores the one or two
// refusals that a replaced process or a badly timed tool causes.
func lastSerious(history []Refusal, now time.Time) *Refusal {
	for _, f := range slices.Backward(history) {
		transient := f.Reason == group.RejectInstanceID || f.Reason == group.RejectNonMember
		if f.needsAttention(now) && (f.Count >= repeatThreshold || !transient) {
			return &f
		}
	}
	return nil
}

// needsAttention reports whether an operator should act on the refusal. A member that lost its place simply rejoins, so
// that only counts if it repeats.
func (f *Refusal) needsAttention(now time.Time) bool {
	window := recentWindow
	switch f.Error {
	case kerr.CoordinatorNotAvailable.Message, kerr.CoordinatorLoadInProgress.Message, kerr.NotCoordinator.Message:
		window = retryWindow
	}
	return now.Sub(f.At) < window && (f.Reason != group.RejectFormerMember || f.Count >= repeatThreshold)
}

// Latest returns the most recent refusals across all groups, newest last.
func (h *RefusalHistory) Latest() []Refusal {
	h.mu.Lock()
	defer h.mu.Unlock()
	latest := []Refusal{}
	for _, history := range h.byGroup {
		latest = append(latest, history...)
	}
	slices.SortFunc(latest, byTime)
	return latest[max(0, len(latest)-maxRefusals):]
}

func byTime(a, b Refusal) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Group, b.Group)) }

// MergeRefusals merges another sidecar's refusals into the active sidecar's list.
func (all *List) MergeRefusals(h *RefusalHistory) {
	all.addRefused(h.Recent(time.Now()), nil)
	all.SetStatuses()
	all.Refusals = append(all.Refusals, h.Latest()...)
	slices.SortStableFunc(all.Refusals, byTime)
	all.Refusals = all.Refusals[max(0, len(all.Refusals)-maxRefusals):]
}

// AddRefusals merges another sidecar's refusals into the report.
func (r *Report) AddRefusals(more []Refusal) {
	r.Refusals = append(r.Refusals, more...)
	slices.SortStableFunc(r.Refusals, byTime)
}

// checkRefusals reports the most recent of the selected refusals, with one hint per reason. It ignores old refusals,
// and those of a conflict that is reported separately or has ended.
func (r *Report) checkRefusals(p *problems, selected func(Refusal) bool) {
	var add adviceFunc
	explained := map[group.RejectReason]bool{}
	if r.hasConflict() {
		explained[group.RejectUpstreamMembers] = r.Occupied
		explained[group.RejectGroupType] = r.Refused != ""
	} else if len(r.Members) > 0 {
		explained[group.RejectUpstreamMembers] = true
	}
	for _, f := range slices.Backward(r.Refusals) {
		if explained[f.Reason] || !f.needsAttention(r.Now) || !selected(f) {
			continue
		}
		isResolved := r.wasGrantedSince(f) || f.predatesSwitchToStreams(r.Reason)
		if isResolved {
			continue
		}

		explained[f.Reason] = true
		if add == nil {
			add = p.add(fmt.Sprintf("A request from %s was rejected %s, most recently %s ago: %s.",
				f.Who(), formatTimes(f.Count), r.formatSince(f.At), f.Why))
		}
		if f.Hint != "" {
			add("%s was rejected (%s): %s", f.Who(), f.Error, f.Hint)
		}
	}
}

// hasOutlived reports whether the group has kept consuming since f, and f's client does not seem to be retrying.
func (r *Report) hasOutlived(f Refusal) bool {
	isLaterCommand := func(e group.Event) bool { return e.At.After(f.At) }
	hasEnded := r.Now.Sub(f.At) >= retryWindow || slices.ContainsFunc(r.Events, isLaterCommand)

	// Kafka does not report when a relayed group has committed.
	isRelayedAndMoving := r.describesUpstream() && r.Progress == health.StatusMoving.String()
	hasContinued := isRelayedAndMoving || len(r.topicsCommittedSince(f.At)) > 0
	return hasEnded && hasContinued && !r.blocksTransactions(f)
}

// blocksTransactions reports whether f is a recent rejection of a transactional commit, with no commit since.
func (r *Report) blocksTransactions(f Refusal) bool {
	return f.Reason == group.RejectTransactions && f.needsAttention(r.Now) && len(r.topicsCommittedSince(f.At)) == 0
}

func (r *Report) topicsCommittedSince(then time.Time) map[string]bool {
	topics := map[string]bool{}
	for i := range r.Offsets {
		if r.Offsets[i].Committed.After(then) {
			topics[r.Offsets[i].Topic] = true
		}
	}
	return topics
}

// wasGrantedSince reports whether f was due to a missing ACL that later commits show to be granted. They show nothing
// about a transactional id, which may be another producer's.
func (r *Report) wasGrantedSince(f Refusal) bool {
	switch f.Error {
	case kerr.GroupAuthorizationFailed.Message:
		return r.Reason == ReasonTransactions && !r.Denied && len(r.topicsCommittedSince(f.At)) > 0
	case kerr.TopicAuthorizationFailed.Message: // f does not record the topic
		committed := r.topicsCommittedSince(f.At.Add(lateCommitMargin))
		for _, m := range r.Members {
			if slices.ContainsFunc(m.Partitions, func(t group.TopicPartitions) bool { return !committed[t.Topic] }) {
				return false
			}
		}
		return len(r.Members) > 0 && len(committed) > 0
	}
	return false
}

// predatesSwitchToStreams reports whether f made a streams member wait for a group whose owner reason now shows that it has
// become a streams group.
func (f *Refusal) predatesSwitchToStreams(ownerReason string) bool {
	return ownerReason == ReasonStreams && f.Reason != group.RejectOther &&
		f.Asked == api.TraitsOf(kmsg.NewPtrStreamsGroupHeartbeatRequest()).Intent
}

// hasRejectedCommit reports whether the partition's member has had a commit rejected since its last successful one. The
// refusal's hint is then the relevant advice.
func (r *Report) hasRejectedCommit(o *group.OffsetDescription) bool {
	if r.DiskFull {
		return true
	}
	if slices.ContainsFunc(r.Refusals, r.blocksTransactions) { // the producer may have another client id
		return true
	}
	owner := r.ownerOf(o)
	return owner != nil && slices.ContainsFunc(r.Refusals, func(f Refusal) bool {
		return f.isCommitOf(owner, o.Committed) && f.needsAttention(r.Now)
	})
}

// memberLackedACL reports whether a missing ACL has failed a request of the partition's member, recently and since its
// last commit. Kafka does not report when a relayed member committed, so for such a member any recent denial counts.
func (r *Report) memberLackedACL(o *group.OffsetDescription) bool {
	owner := r.ownerOf(o)
	return owner != nil && slices.ContainsFunc(r.Refusals, func(f Refusal) bool {
		return f.isDenial() && f.isFrom(owner) && f.At.After(o.Committed) && f.needsAttention(r.Now)
	})
}

// isDenial reports whether f is due to a missing ACL.
func (f *Refusal) isDenial() bool {
	return slices.Contains([]string{kerr.GroupAuthorizationFailed.Message, kerr.TopicAuthorizationFailed.Message,
		kerr.TransactionalIDAuthorizationFailed.Message}, f.Error)
}

// isFrom reports whether f may have rejected a request of m.
func (f *Refusal) isFrom(m *group.MemberDescription) bool {
	return f.Client == m.Client && f.Host == m.Host
}

// isCommitOf reports whether f rejected a member's commit after the given time.
func (f *Refusal) isCommitOf(m *group.MemberDescription, after time.Time) bool {
	commits := api.TraitsOf(kmsg.NewPtrOffsetCommitRequest()).Intent
	return f.Asked == commits && f.isFrom(m) && f.At.After(after)
}

// Who returns the client's ID and host for display.
func (f *Refusal) Who() string {
	return group.MemberName{Client: cmp.Or(f.Client, "a client"), Host: f.Host, Pod: f.Pod}.String()
}

// Summary returns who was rejected, how often and why.
func (f *Refusal) Summary() string {
	return fmt.Sprintf("%s, %s: %s", f.Who(), formatTimes(f.Count), f.Why)
}

// rejected returns a clause that says who was rejected, and how often.
func (f *Refusal) rejected() string {
	return fmt.Sprintf("a request from %s was rejected %s", f.Who(), formatTimes(f.Count))
}

// String returns the refusal as a sentence, including the hint.
func (f *Refusal) String() string {
	text := fmt.Sprintf("%s tried %s and was rejected %s: %s (%s)",
		f.Who(), f.Asked, formatTimes(f.Count), f.Why, f.Error)
	if f.Hint != "" {
		text += "; " + f.Hint
	}
	return text
}
