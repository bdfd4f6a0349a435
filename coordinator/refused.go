package coordinator

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Refused clients are remembered, for reports on their groups. This memory ends with the process, like that of rebalances.

const (
	maxRefusals = 10               // of a group, and shown of all groups together
	toldAgain   = 10 * time.Minute // between two log lines on the same subject
	maxLines    = 256              // log lines in that time: clients may make up names
)

// Refused is why a client was refused, and how often.
type Refused struct {
	group.Refusal
	Since time.Time `json:"since"` // the first time
	At    time.Time `json:"at"`    // the last time
	Count int       `json:"count"`
}

// refusals may be used from any goroutine: the proxy adds refused producers.
type refusals struct {
	mu   sync.Mutex
	of   map[string][]Refused // by group, the newest last; at most maxRemembered groups
	told map[subject]time.Time
}

// subject is what the log reports once in a while.
type subject struct {
	group string
	why   group.Ground
}

// note remembers a refusal, and says whether to log it.
func (all *refusals) note(now time.Time, r group.Refusal) (tell bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.of == nil {
		all.of, all.told = map[string][]Refused{}, map[subject]time.Time{}
	}
	of, known := all.of[r.Group]
	if !known {
		forgetOldest(all.of, func(of []Refused) time.Time { return of[len(of)-1].At })
	}
	this := Refused{r, now, now, 1}
	if i := slices.IndexFunc(of, func(f Refused) bool {
		return f.Client == r.Client && f.Host == r.Host && f.Asked == r.Asked && f.Reason == r.Reason
	}); i >= 0 {
		this.Since, this.Count = of[i].Since, of[i].Count+1
		of = slices.Delete(of, i, i+1)
	}
	of = append(of, this)
	all.of[r.Group] = slices.Delete(of, 0, max(0, len(of)-maxRefusals))

	maps.DeleteFunc(all.told, func(_ subject, at time.Time) bool { return now.Sub(at) >= toldAgain })
	about := subject{r.Group, r.Reason}
	if _, told := all.told[about]; told || len(all.told) >= maxLines {
		return false
	}
	all.told[about] = now
	return true
}

// forgetOldest makes room for one more group if maxRemembered are known.
func forgetOldest[V any](all map[string]V, at func(V) time.Time) {
	if len(all) < maxRemembered {
		return
	}
	oldest, least := "", time.Time{}
	for id, of := range all {
		if at := at(of); least.IsZero() || at.Before(least) {
			oldest, least = id, at
		}
	}
	delete(all, oldest)
}

// Refusals gives a group's refusals that this sidecar knows, the newest last.
func (c *Coordinator) Refusals(id string) []Refused {
	c.refusals.mu.Lock()
	defer c.refusals.mu.Unlock()
	return append([]Refused{}, c.refusals.of[id]...)
}

// recent gives each group's last refusal that needs somebody to act. A replaced process, or a tool that was used at the wrong time, is
// refused once or twice, and that is that.
func (all *refusals) recent(now time.Time) map[string]Refused {
	all.mu.Lock()
	defer all.mu.Unlock()
	recent := map[string]Refused{}
	for id, of := range all.of {
		for _, f := range slices.Backward(of) {
			passing := f.Reason == group.SharedInstance || f.Reason == group.NoMember
			if f.matters(now) && (f.Count >= oftenTimes || !passing) {
				recent[id] = f
				break
			}
		}
	}
	return recent
}

// matters says that somebody should act. A member that has lost its place joins again: only repeated losses are trouble.
func (f *Refused) matters(now time.Time) bool {
	return now.Sub(f.At) < often && (f.Reason != group.LostPlace || f.Count >= oftenTimes)
}

// latest gives the last refusals of all groups, the newest last.
func (all *refusals) latest() []Refused {
	all.mu.Lock()
	defer all.mu.Unlock()
	latest := []Refused{}
	for _, of := range all.of {
		latest = append(latest, of...)
	}
	slices.SortFunc(latest, byTime)
	return latest[max(0, len(latest)-maxRefusals):]
}

func byTime(a, b Refused) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Group, b.Group)) }

// refused counts, remembers and logs a refused client.
func (c *Coordinator) refused(r group.Refusal) {
	c.metrics.Refused(string(r.Reason))
	if !c.refusals.note(time.Now(), r) || r.Reason == group.HeldThere { // the log has these groups already
		return
	}
	text := "a client is refused (" + r.Error + "): " + r.Why
	if r.WayOut != "" {
		text += "; " + r.WayOut
	}
	c.logger.Warn(text, "group", r.Group, "client", r.Client, "host", r.Host, "wanted", r.Asked)
}

// turnAway answers a request with an error whose reason stays until somebody acts.
func (c *Coordinator) turnAway(r *Request, code int16, reason group.Ground, why, wayOut string) {
	if !r.Own {
		refusal := group.Refused(r.Body, &r.Client, code, reason)
		refusal.Why, refusal.WayOut = why, wayOut
		c.refused(refusal)
	}
	c.fail(r, code)
}

// AddRefused adds to the active sidecar's data on all groups the refusals that this one knows.
func (c *Coordinator) AddRefused(all *Reports) {
	all.addRefused(c.refusals.recent(time.Now()), nil)
	all.Refusals = append(all.Refusals, c.refusals.latest()...)
	slices.SortStableFunc(all.Refusals, byTime)
	all.Refusals = all.Refusals[max(0, len(all.Refusals)-maxRefusals):]
}

// AddRefusals adds the refusals that another sidecar knows.
func (r *Report) AddRefusals(more []Refused) {
	r.Refusals = append(r.Refusals, more...)
	slices.SortStableFunc(r.Refusals, byTime)
}

// explainRefusals adds the last refused client to the summary, and the way out for each reason to the advice, if they are recent.
func (r *Report) explainRefusals() {
	said := map[group.Ground]bool{}
	for _, f := range slices.Backward(r.Refusals) {
		known := f.Reason == group.HeldThere && r.Occupied || f.Reason == group.OtherKind && r.Refused != "" // the summary explains that already
		if known || said[f.Reason] || !f.matters(r.Now) {
			continue
		}
		if len(said) == 0 {
			r.Summary += fmt.Sprintf(" But %s was refused %s, last %s ago: %s.", f.Who(), times(f.Count), r.inWords(f.At), f.Why)
		}
		if said[f.Reason] = true; f.WayOut != "" {
			r.Advice = append(r.Advice, fmt.Sprintf("%s was refused (%s): %s", f.Who(), f.Error, f.WayOut))
		}
	}
}

// refusesCommitsIn says that a partition's member tries to commit, and was refused since it last could: the way out is that refusal's.
func (r *Report) refusesCommitsIn(o *group.OffsetLook) bool {
	owner, commits := r.ownerOf(o), api.Is(kmsg.NewPtrOffsetCommitRequest()).Asks
	return owner != nil && slices.ContainsFunc(r.Refusals, func(f Refused) bool {
		return f.Asked == commits && f.Client == owner.Client && f.Host == owner.Host && f.At.After(o.Committed) && f.matters(r.Now)
	})
}

// Who names the client.
func (f *Refused) Who() string {
	return group.MemberName{Client: cmp.Or(f.Client, "a client"), Host: f.Host}.String()
}

// Briefly says who was refused, and why.
func (f *Refused) Briefly() string { return fmt.Sprintf("%s, %s: %s", f.Who(), times(f.Count), f.Why) }

// String gives the refusal as a sentence.
func (f *Refused) String() string {
	text := fmt.Sprintf("%s wanted %s, %s: %s (%s)", f.Who(), f.Asked, times(f.Count), f.Why, f.Error)
	if f.WayOut != "" {
		text += "; " + f.WayOut
	}
	return text
}

func times(n int) string {
	if n == 1 {
		return "once"
	}
	return fmt.Sprintf("%d times", n)
}
