package ownership

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// An import is retried until it succeeds. A group is served without one only if the upstream cluster denies access to
// it, or has been unable to create __consumer_offsets for NoOffsetsTopicTimeout.
const (
	RejectionTimeout      = 10 * time.Second // until an error code counts as permanent; see ErrorDeadline
	LoadTimeout           = 10 * time.Minute // likewise, if the coordinator is loading or moving
	NoOffsetsTopicTimeout = 30 * time.Second // a broker that is starting may not know all topics and brokers yet

	ErrorGap    = time.Minute // a longer pause between attempts restarts the timeouts above
	forgetAfter = time.Hour   // without a request, until an obstacle is no longer reported
	// A consumer exits when it is refused because of the group's type, so that is reported for a shorter time.
	forgetTypeAfter = 5 * time.Minute
	troubleAfter    = 4 // failures in a row
)

// ACLHint is the fix for GROUP_AUTHORIZATION_FAILED from the upstream cluster.
const ACLHint = "grant the sidecars' user the Read ACL on the group, and do not deny Describe"

// unmirroredHint returns the advice for a group that is denied, with an error for which api.IsDenied is false.
func unmirroredHint(err error) string {
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return "offsets are not mirrored: grant the sidecars' user the Read ACL on the group's topics"
	}
	return "the upstream cluster cannot create __consumer_offsets, so offsets are not mirrored: " +
		"add brokers, or lower their offsets.topic.replication.factor"
}

// HintFor returns the advice for a lasting upstream error in a request about a group.
func HintFor(err error) string {
	switch {
	case api.NeedsLogin(err):
		return api.LoginHint
	case api.IsDenied(err):
		return ACLHint
	}
	return "run 'offset-sidecar doctor'"
}

// waitingHint returns the advice for a group whose import keeps failing.
func (m *Machine) waitingHint(id string) string {
	if m.Owner(id).Transactional() {
		return "a group that commits in transactions needs the upstream coordinator; run 'offset-sidecar doctor'"
	}
	if m.canServeFromLocalOffsets(id) {
		return "the sidecars keep serving the group from its local offsets; run 'offset-sidecar doctor'"
	}
	return "the group's clients wait, so that they skip no records; run 'offset-sidecar doctor', " +
		"or set --upstream-offsets off to ignore upstream offsets"
}

// obstacleKind is what keeps the sidecars from using a group in the upstream cluster.
type obstacleKind uint8

const (
	noObstacle    obstacleKind = iota
	unreachable                // requests for it get no response
	rejecting                  // they get an error code, which may pass
	denied                     // access is denied, or upstream has no offsets topic; see isDenied
	otherMembers               // it has consumers that bypass the sidecars
	otherSidecars              // another sidecar cluster has claimed it
	otherType                  // classic consumers cannot join it
)

type obstacle struct {
	kind        obstacleKind
	err         error          // the last error; if others have the group, what prevents checking whether they have left
	group       *UpstreamGroup // for the kinds that block
	since, last time.Time      // when it was first and last seen
	askedAt     time.Time      // when a client last asked for the group
	denial      denialPhase    // if the kind is denied
	deniedAt    uint64         // the sequence number of the last denial
	reported    bool           // it was logged, and is shown in the status

	// trouble is why the offsets of a local group do not reach the upstream cluster. It is independent of kind.
	trouble string
}

// blocks reports whether others have the group, so that the sidecars must not serve it.
//
// Obstacles are not replicated. After a failover or forgetAfter, a group that cannot be read because access is denied
// can be served again, even if the others are still reading it.
func (o *obstacle) blocks() bool { return o.kind >= otherMembers }

// isReportedAsBlocked reports whether others have the group, and it counts as blocked in the status. It does not if its
// requests have only been relayed.
func (o *obstacle) isReportedAsBlocked() bool { return o.blocks() && (o.reported || o.err != nil) }

// hasClassicReaders reports whether others read the group's partitions, and it is a classic group upstream.
func (o *obstacle) hasClassicReaders() bool { return o.kind == otherMembers || o.kind == otherSidecars }

// hasReaders reports whether others read the group's partitions, with either protocol.
func (o *obstacle) hasReaders() bool {
	return o.hasClassicReaders() || o.kind == otherType && o.group.Type == api.ConsumerGroup && len(o.group.Members) > 0
}

// endsMembership reports whether req must fail at once, so that its sender gives up its partitions. A commit that waited
// would hold up the heartbeat behind it. If the others are direct consumers, it is relayed, and Kafka decides.
func (o *obstacle) endsMembership(req kmsg.Request) bool {
	if commit, ok := req.(*kmsg.OffsetCommitRequest); ok {
		return o.kind == otherSidecars && commit.MemberID != ""
	}
	return o.hasClassicReaders() && isMemberHeartbeat(req)
}

func (o *obstacle) set(kind obstacleKind, now time.Time) {
	if o.kind != kind || kind < denied && now.Sub(o.last) > ErrorGap {
		reported := o.kind == kind && o.reported
		*o = obstacle{kind: kind, since: now, askedAt: o.askedAt, trouble: o.trouble, reported: reported}
	}
	o.last = now
}

// hasFailedFor reports whether the upstream cluster has been rejecting the group's actions for at least d.
func (m *Machine) hasFailedFor(e *entry, d time.Duration) bool {
	o := &e.obstacle
	return o.kind == rejecting && m.now.Sub(o.since) >= d && m.now.Sub(o.last) <= ErrorGap || o.kind == denied
}

// classifyFailure decides what a failed action means for its group.
func (m *Machine) classifyFailure(e *entry, a *Action, r *Result) {
	o, err := &e.obstacle, r.Err
	_, responded := ErrorDeadline(err)
	permanent := api.IsDenied(err) || errors.Is(err, kerr.TopicAuthorizationFailed) && a.Kind != Read ||
		o.kind == denied && responded && a.Kind == Read
	// An error does not show that the others have gone.
	staysBlocked := o.hasReaders() || o.blocks() && (!responded || m.hasNewestOffsets(e.id, m.importOf(e.id)))
	if !permanent && o.kind != denied && !staysBlocked {
		if responded {
			o.set(rejecting, m.now)
		} else {
			o.set(unreachable, m.now)
		}
		o.err = err
	}
	rejectedForGood := o.kind == rejecting && api.IsRejection(err) && m.now.Sub(o.since) >= RejectionTimeout
	failingFor := m.now.Sub(later(o.last, e.retry.since)) // a Read that finds others counts as a failure too
	delaysFetch := a.Kind == Read && m.fetchesTimeOut(e.id)
	switch phase, record := m.Owner(e.id).Phase, m.importOf(e.id); {
	case phase.IsUpstream():
		if phase >= Adopting && (permanent || rejectedForGood) {
			m.adoptionFailed(e, err)
		} else if permanent && m.Owner(e.id).awaitsAdoption() {
			m.postponeAdoption(e, err)
		}
	case o.hasReaders() && (permanent || responded && failingFor >= RejectionTimeout/2):
		// The group stays blocked, because serving it could give their partitions a second reader.
		if o.err == nil {
			m.log(slog.LevelWarn, "cannot check whether the group's other members have left", e.id, "err", err,
				"hint", HintFor(err)+"; until then the sidecars do not serve the group")
		}
		o.err = err
	case permanent && o.kind == denied && a.Kind == Read && !api.IsDenied(err): // only a successful Read ends a denial
		m.deny(e, o.err)
	case permanent:
		m.deny(e, err)
	case m.isCurrent(e.id, record) && !delaysFetch:
		// After a cancelled join, Kafka rejects DeleteGroups and commits without a member until its initial rebalance
		// delay ends.
		mayBeTransient := (a.Kind == Write || a.Kind == DeleteGroup) && m.now.Sub(e.retry.since) < RejectionTimeout
		if api.IsRejection(err) && a.Kind == Write && !IsNotMember(err) {
			m.setTrouble(e, "the upstream cluster rejects the group's offsets: "+err.Error())
		} else if api.IsRejection(err) && e.retry.failures > troubleAfter && !mayBeTransient {
			m.setTrouble(e, "mirroring the group's offsets keeps failing: "+err.Error())
		}
	case r.NoOffsetsTopic && o.kind == rejecting:
		m.deny(e, err)
	case o.kind < denied && !o.reported && m.now.Sub(o.since) >= RejectionTimeout/2 && m.wantsImport(e):
		o.reported = true
		m.log(slog.LevelWarn, "cannot import the group's offsets, retrying", e.id, "err", err, "hint", m.waitingHint(e.id))
	}
}

// clearObstacle is called after a successful Read.
func (m *Machine) clearObstacle(e *entry) {
	switch o := &e.obstacle; {
	case o.kind == denied && api.IsDenied(o.err): // a Read needs only the DESCRIBE ACL
		o.denial = probation
	default:
		m.accessRestored(e)
		if o.isReportedAsBlocked() {
			m.log(slog.LevelInfo, "upstream members have left the group", e.id)
		}
		o.set(noObstacle, m.now)
	}
}

// setTrouble reports, once, why a group's offsets do not reach the upstream cluster. "" means that they do.
func (m *Machine) setTrouble(e *entry, trouble string) {
	switch {
	case trouble == e.obstacle.trouble:
	case trouble == "":
		m.log(slog.LevelInfo, "mirroring resumed", e.id)
	default:
		m.log(slog.LevelError, "cannot mirror the group's offsets", e.id, "why", trouble)
	}
	e.obstacle.trouble = trouble
}

// foundOthers handles a Read of a group that has other members upstream, or is of another type there.
func (m *Machine) foundOthers(e *entry, a *Action, r *Result) {
	g, record := &r.Group, m.importOf(e.id)
	current, info := m.isCurrent(e.id, record), m.state.Info(e.id)
	if g.Type == api.StreamsGroup && m.Owner(e.id) == (Owner{Writing, StreamsProtocol}) {
		m.setOwner(e, Owner{Upstream, StreamsProtocol}) // it became a streams group on direct connections
		return
	}
	m.unclaim(e)
	m.skipChanges(e)
	m.invalidate(e)
	m.fail(e, a, errOthers)
	delete(m.failing, e)
	e.demand.readStart, e.demand.readEnd = a.sequence, m.nextSequence()
	e.demand.imported, e.claim.hadGap = period{}, true
	if record.state == deleting && !info.Exists {
		m.abandonDeletion(e)
		current = false
	} else if current && (len(g.Members) == 0 || g.Type == api.ShareGroup) { // they read no partition for this group
		e.demand.noteImport(m.now)
		m.setTrouble(e, g.conflict()+"; mirroring is paused until that changes")
		return
	}
	if len(g.Members) > 0 && g.Type != api.ShareGroup && m.readsUpstreamTopics(e.id) {
		m.edit(func(ed group.Editor) { m.removeMembers(ed, e.id, "others use the group in the upstream cluster") })
	}
	if record.state == idle && e.usage.phase == refreshing { // they keep its offsets from expiring
		m.release(e, record, released)
	} else if current {
		if record.state == deleting && m.isMirrored(e.id) {
			m.log(slog.LevelWarn, "offsets were not deleted upstream because other consumers are in the group", e.id,
				"hint", "delete them again once those consumers have left or connect through sidecars")
		}
		m.markStale(e, record)
	}
	kind := otherMembers
	if g.ExcludesClassic() {
		kind = otherType
	} else if g.OtherClaims > 0 {
		kind = otherSidecars
	}
	e.obstacle.set(kind, m.now)
	e.obstacle.group, e.obstacle.err = g, nil
	joins := m.wantsImport(e) && e.demand.intent.joins()
	becomesConsumerGroup := kind == otherMembers && e.demand.intent == toJoinConsumer && !r.NoConsumerProtocol
	switch relay := joins && m.mayRelay(e.id); {
	case relay && (g.Type == api.ConsumerGroup || becomesConsumerGroup):
		m.relayFromNowOn(e, ConsumerProtocol, g)
	case relay && e.demand.intent == toJoinClassic && (kind == otherMembers || g.isEmptyStreamsGroup()):
		m.relayFromNowOn(e, DirectMembers, g)
	case current && kind == otherType:
		m.setTrouble(e, g.conflict()+"; mirroring is paused until that changes")
	case kind == otherType:
	case current || joins || kind == otherSidecars || !m.isMirrored(e.id):
		m.reportOthers(e)
	}
}

// readsUpstreamTopics is false for a group that has only ever consumed the local offsets topic.
func (m *Machine) readsUpstreamTopics(id string) bool {
	return m.isConsuming(id) || m.state.Lookup(group.ImportRecord, id) != nil
}

var errOthers = errors.New("the group has other members in the upstream cluster")

// reportOthers logs, once, who keeps the sidecars from serving a group.
func (m *Machine) reportOthers(e *entry) {
	o := &e.obstacle
	if o.reported {
		return
	}
	o.reported = true
	who := strings.Join(o.group.Members, ", ")
	if o.kind == otherSidecars {
		m.log(slog.LevelWarn, "group is claimed by other sidecars", e.id, "sidecars", who, "hint", o.group.shareHint())
		return
	}
	m.log(slog.LevelError, "group has members that bypass the sidecars", e.id, "members", who,
		"hint", "stop them or connect them to a sidecar; until they leave, the group's requests are rejected "+
			"so that no partition is assigned twice")
}

// shareHint returns the advice for a group that other sidecars have claimed. They may well be production's.
func (g *UpstreamGroup) shareHint() string {
	return fmt.Sprintf("workloads that share a group, such as a canary and its main workload, must share one sidecar "+
		"cluster: use 'offset-sidecar manifest --share-sidecars %[1]s', the label offset-sidecar/cluster: %[1]s with "+
		"Helm, or the same --cluster, --join and join token; otherwise choose another group.id. If those sidecars "+
		"were killed, their claim expires within %v", cmp.Or(g.OtherCluster, "NAME"), ClaimSession)
}

// rejectForOthers returns the retriable error for a request whose group has other members, or other sidecars.
func rejectForOthers(kind obstacleKind, g *UpstreamGroup, req kmsg.Request) Decision {
	who := phrase.ShortList(g.Members, ", ")
	p := group.Problem{
		Cause: "the group has members that bypass the sidecars and connect directly to the upstream cluster: " + who,
		Hint:  "stop them, or connect them to a sidecar",
	}
	if kind == otherSidecars {
		p.Cause = "the group is claimed by other sidecars: " + who
		p.Hint = g.shareHint()
	}
	code := api.TimeoutCode(req)
	if req.Key() == int16(kmsg.ConsumerGroupHeartbeat) {
		// After COORDINATOR_LOAD_IN_PROGRESS, librdkafka's retries share one request timeout, and it logs each expiry.
		code = kerr.CoordinatorNotAvailable.Code
	}
	return Decision{Verdict: Reject, Code: code, Reason: group.RejectUpstreamMembers, Problem: p}
}

// rejectOtherType returns Kafka's error for a consumer whose group is of another type upstream.
func (m *Machine) rejectOtherType(e *entry, classic bool, g *UpstreamGroup) Decision {
	o := &e.obstacle
	o.set(otherType, m.now)
	o.group, o.reported, o.askedAt = g, true, m.now
	m.advanceSoon(e)
	d := Decision{Verdict: Reject, Code: kerr.GroupIDNotFound.Code, Reason: group.RejectGroupType,
		Problem: group.Problem{Cause: g.conflict(), Hint: "choose another group.id"}}
	if classic {
		d.Code = kerr.InconsistentGroupProtocol.Code
	}
	if g.Type == api.ConsumerGroup {
		d.Problem.Hint = "stop them first, or choose another group.id; to migrate them one at a time, see " +
			"'offset-sidecar adopt --check " + phrase.ShellQuote(e.id) + "'"
	}
	return d
}

// keepUntil returns until when an entry without work must be remembered.
func (m *Machine) keepUntil(e *entry) time.Time {
	if m.lifecycle == releasing {
		return e.demand.until
	}
	at := later(later(e.demand.until, e.demand.imported.since.Add(ImportValidFor)), e.pending.keepUntil())
	at = later(at, later(later(e.migration.failedAt, e.migration.configWarnedAt).Add(DeniedFor), e.migration.relayedAt.Add(ClaimSession)))
	at = later(at, e.migration.upstreamAt.Add(AdoptAfter))
	switch o := &e.obstacle; {
	case o.kind == noObstacle, o.blocks() && !o.isReportedAsBlocked():
	case o.kind < denied:
		at = later(at, o.last.Add(ErrorGap))
	case o.kind == otherType:
		at = later(at, o.askedAt.Add(forgetTypeAfter))
	default:
		at = later(at, later(o.askedAt, o.since).Add(forgetAfter))
	}
	return at
}
