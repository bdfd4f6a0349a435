package recovery

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// lostFor returns the History of a sidecar that has seen only a free lease for the given time.
func lostFor(d time.Duration) History {
	absence := Absence{Leaderless: d, Lost: d}
	return History{Absence: absence, Confirmed: absence, Free: d}
}

func TestDecide(t *testing.T) {
	own, other := clusterID("", 1), clusterID("", 2)
	child := clusterID(own, 3)
	type change = func(*View)
	var (
		heldBy = func(id string) change {
			return func(v *View) { v.Lease, v.Free, v.Lost = Lease{HeldBy: "pod x", Holder: id, Marker: id}, 0, 0 }
		}
		marker = func(id string) change { return func(v *View) { v.Lease.Marker = id } }
		peer   = func(node string, term, index uint64) change {
			return func(v *View) {
				v.Survey.Replicas = []replicate.Position{{Node: node, LastTerm: term, LastIndex: index}}
			}
		}
		active    = func(v *View) { v.Active, v.Leaderless = true, 0 }
		leads     = func(v *View) { v.JoinLeads = true }
		private   = func(v *View) { v.Offsets = Private }
		unused    = func(v *View) { v.Offsets = NoOffsets }
		manual    = func(v *View) { v.Recover = false }
		down      = func(v *View) { v.Lease, v.Free = Lease{Err: errKafkaDown}, 0 }
		justFree  = func(v *View) { v.Free = 0 }
		forwarder = func(v *View) { v.Cluster, v.Survey, v.Offsets = "", replicate.Survey{}, NoOffsets }
		newcomer  = func(v *View) { forwarder(v); v.Met = nil }
	)
	for name, c := range map[string]struct {
		changes []change
		want    Plan // its Reason is a part of the real one
	}{
		"a lone voter recovers":        {nil, Plan{Action: RecoverReplica, Ancestor: own}},
		"also if the marker expired":   {[]change{marker("")}, Plan{Action: RecoverReplica, Ancestor: own}},
		"or names a dead cluster":      {[]change{marker(other)}, Plan{Action: RecoverReplica, Ancestor: own}},
		"whose survivors come first":   {[]change{marker(other), leads}, Plan{Reason: "recovers first"}},
		"not without --auto-recover":   {[]change{manual}, Plan{}},
		"not while Kafka is down":      {[]change{down}, Plan{Reason: "no broker responds"}},
		"not while the lease is held":  {[]change{heldBy(own)}, Plan{Reason: "unreachable: pod x"}},
		"not if most voters respond":   {[]change{peer("c", 1, 1)}, Plan{Reason: "2 of 3 voters"}},
		"a higher term is better":      {[]change{peer("s", 3, 1)}, Plan{Reason: "peer s"}},
		"then a longer log":            {[]change{peer("s", 2, 10)}, Plan{Reason: "peer s"}},
		"then a lower id":              {[]change{peer("a", 2, 9)}, Plan{Reason: "peer a"}},
		"a worse peer does not matter": {[]change{peer("a", 1, 90)}, Plan{Action: RecoverReplica, Ancestor: own}},
		"denied groups are private":    {[]change{private}, Plan{Reason: "another 5m10s"}},

		"a forwarder defers to a replica": {[]change{forwarder, peer("s", 1, 1)}, Plan{Reason: "peer s"}},
		"and succeeds what it has met":    {[]change{forwarder, marker(child)}, Plan{Action: RecoverEmpty, Ancestor: child}},
		"but no unrelated cluster":        {[]change{forwarder, marker(other)}, Plan{Action: RecoverEmpty}},
		"it never bootstraps":             {[]change{forwarder, manual}, Plan{Reason: "offset-sidecar recover"}},
		"a quarantined directory recovers": {
			[]change{newcomer, func(v *View) { v.WasMember = true }}, Plan{Action: RecoverEmpty},
		},

		"Kafka names the cluster":          {[]change{heldBy(other), leads, active}, Plan{Action: Rejoin}},
		"only with --auto-recover":         {[]change{heldBy(other), leads, active, manual}, Plan{}},
		"unrelated clusters stay apart":    {[]change{heldBy(other)}, Plan{Reason: "pod x"}},
		"so do private offsets":            {[]change{heldBy(other), leads, private}, Plan{Reason: "private offsets"}},
		"the lease alone is not enough":    {[]change{heldBy(other), marker(""), leads}, Plan{Reason: "taking over"}},
		"unless nothing was served":        {[]change{heldBy(other), marker(""), leads, unused, active}, Plan{Action: Rejoin}},
		"a descendant needs just a marker": {[]change{marker(child), private, active}, Plan{Action: Rejoin}},
		"or just the lease":                {[]change{heldBy(child), marker(own), active}, Plan{Action: Rejoin}},
		"and does not yield to its ancestor": {
			[]change{heldBy(own), leads, active, func(v *View) { v.Cluster = child }}, Plan{},
		},

		"a first start needs no lease":   {[]change{newcomer, down}, Plan{Action: BootstrapFirst}},
		"a later one needs a free lease": {[]change{newcomer, heldBy(own)}, Plan{Reason: "pod x"}},
		"which must stay free":           {[]change{newcomer, justFree}, Plan{Reason: confirming}},
		"for a few seconds":              {[]change{newcomer}, Plan{Action: Bootstrap}},
		"unless the cluster was stopped": {
			[]change{newcomer, justFree, func(v *View) { v.Lease.Stopped = true }}, Plan{Action: Bootstrap},
		},
		"and only with the arbiter": {[]change{newcomer, func(v *View) { v.Bootstrap = false }}, Plan{}},
	} {
		v := View{
			Config: defaults, State: State{Cluster: own, Met: []string{own}}, Lease: Lease{Marker: own}, Offsets: Mirrored,
			History: lostFor(20 * time.Second),
			Survey: replicate.Survey{
				Own: replicate.Position{Node: "b", LastTerm: 2, LastIndex: 9}, Voters: []string{"b", "c", "d"},
			},
		}
		for _, change := range c.changes {
			change(&v)
		}
		got := Decide(v)
		if got.Action != c.want.Action || got.Ancestor != c.want.Ancestor || !strings.Contains(got.Reason, c.want.Reason) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestPrivateOffsetsAreNeverStale(t *testing.T) {
	changed := time.Unix(1e9, 0)
	for offsets, want := range map[Offsets]time.Time{Mirrored: changed.Add(-staleReplicaAge), Private: {}} {
		got := Decide(View{
			Config: defaults, State: State{Cluster: clusterID("", 1)}, Lease: Lease{Changed: changed}, Offsets: offsets,
			History: lostFor(time.Hour),
			Survey:  replicate.Survey{Own: replicate.Position{LastIndex: 1}},
		})
		if got.Action != RecoverReplica || !got.StaleBefore.Equal(want) || !got.MayLag {
			t.Errorf("offsets of kind %d: %+v", offsets, got)
		}
	}
}
