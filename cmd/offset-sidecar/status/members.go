package status

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// Members is what /members shows: the cluster as this sidecar sees it.
type Members struct {
	Summary   string   `json:"summary"`
	Cluster   string   `json:"cluster"`
	ClusterID string   `json:"cluster_id"`
	Term      uint64   `json:"term"`
	Members   []Member `json:"members"`
}

// Member is one of its sidecars. What is null only the active sidecar knows, and has not told.
type Member struct {
	ID            string `json:"id"`
	Self          bool   `json:"self"`
	State         string `json:"state"`
	Role          string `json:"role"`
	Wish          string `json:"wish"` // --role, but for auto
	Active        bool   `json:"active"`
	Lag           *int64 `json:"lag"` // entries
	InSync        *bool  `json:"in_sync"`
	LastContactMS *int64 `json:"last_contact_ms"`
	Zone          string `json:"zone"`
	Machine       string `json:"machine"`
	Version       string `json:"version"`
	Gossip        string `json:"gossip"`
	Peer          string `json:"peer"`
	Upstream      string `json:"upstream"` // how its Kafka's cluster id begins
}

// MembersOf brings what replicate knows into the form that is shown: voters first.
func MembersOf(infos []replicate.MemberInfo, self string) []Member {
	all := make([]Member, 0, len(infos))
	for _, m := range infos {
		s := Member{
			ID: m.ID, Self: m.ID == self, State: m.State, Role: m.Role, Wish: m.Wish,
			Zone: m.Zone, Machine: m.Machine, Version: m.Version, Gossip: m.GossipAddr, Peer: m.PeerAddr, Upstream: m.Upstream,
		}
		s.Active = m.Active && s.alive() // gossip may be the first to notice that it hangs
		if m.Tracked {
			lag, inSync := int64(m.Lag), m.InSync
			s.Lag, s.InSync = &lag, &inSync
			if contact := m.LastContact.Milliseconds(); m.LastContact >= 0 {
				s.LastContactMS = &contact
			}
		}
		all = append(all, s)
	}
	roles := []string{replicate.RoleVoter, replicate.RoleStandby, replicate.RoleForwarder, ""}
	slices.SortFunc(all, func(a, b Member) int {
		return cmp.Or(cmp.Compare(slices.Index(roles, a.Role), slices.Index(roles, b.Role)), cmp.Compare(a.ID, b.ID))
	})
	return all
}

// alive says that its process runs, as far as gossip knows.
func (m *Member) alive() bool { return m.State == "alive" || m.State == "leaving" }

// ActiveOf gives the node id of the sidecar that is active, "" if none is.
func ActiveOf(members []Member) string {
	if i := slices.IndexFunc(members, func(m Member) bool { return m.Active }); i >= 0 {
		return members[i].ID
	}
	return ""
}

// gone says that it ended in order, and is shown only because gossip has not forgotten it yet.
func (m *Member) gone() bool { return m.State == "left" && m.Role != replicate.RoleVoter }

// ShortID is enough of a node id to tell a cluster's sidecars apart.
func ShortID(id string) string { return id[:min(8, len(id))] }

// Summarize says in one sentence how the cluster is. recovers: with --auto-recover.
func Summarize(members []Member, waiting string, recovers bool) string {
	if waiting != "" {
		return "not in a cluster yet: " + waiting
	}
	count, dead, behind := map[string]int{}, []string{}, []string{}
	able, voters, active, tracked := 0, 0, "", false // able to take over, now or soon
	ours, theirs := "", ""                           // the Kafka of the one that is asked, and that of the active one
	for _, m := range members {
		if m.gone() {
			continue
		}
		if m.alive() {
			count[m.Role]++
			if m.Wish != replicate.WishClient {
				able++
			}
		}
		if m.Role == replicate.RoleVoter {
			voters++
		}
		switch {
		case m.Role == replicate.RoleVoter && !m.alive():
			dead = append(dead, ShortID(m.ID))
		case m.Role == replicate.RoleVoter && m.InSync != nil && !*m.InSync:
			behind = append(behind, ShortID(m.ID))
		}
		tracked = tracked || m.InSync != nil
		if m.Self {
			ours = m.Upstream
		}
		if m.Active {
			theirs = m.Upstream
			active = ShortID(m.ID)
			if m.Self {
				active = "this sidecar, " + active
			}
		}
	}
	parts := []string{phrase.Quantity(voters, "voter")}
	switch {
	case len(dead) > 0:
		parts = append(parts, fmt.Sprintf("%d of them down (%s)", len(dead), strings.Join(dead, ", ")))
	case len(behind) > 0:
		parts = append(parts, "not in sync: "+strings.Join(behind, ", "))
	case tracked:
		parts = append(parts, "in sync")
	}
	for _, role := range []string{replicate.RoleStandby, replicate.RoleForwarder} {
		if n := count[role]; n > 0 {
			parts = append(parts, phrase.Quantity(n, role))
		}
	}
	switch {
	case active == "":
		parts = append(parts, "none is active: group calls wait, data is served")
	case ours != "" && theirs != "" && ours != theirs:
		parts = append(parts, "active is "+active+", which has another Kafka: group calls wait here; see --upstream, --cluster and --join")
	default:
		parts = append(parts, "active is "+active)
	}
	return strings.Join(parts, ", ") + failover(able, voters, len(dead), active != "", recovers)
}

// failover adds what a reader of the sentence should not miss.
func failover(able, voters, dead int, active, recovers bool) string {
	switch needed := "; a majority of the voters is needed for group calls: "; {
	case 2*dead >= voters && dead > 0 && recovers:
		return needed + "unless one comes back soon, the remaining sidecars go on by themselves (--auto-recover)"
	case 2*dead >= voters && dead > 0:
		return needed + "bring one back with its data, or see 'offset-sidecar recover'"
	case dead > 0 && !active: // another is about to be
		return ""
	case 2*(dead+1) >= voters && dead > 0:
		return "; if one more voter is lost, group calls wait"
	case able == 2:
		return "; two sidecars have no failover: a third would take over without a pause"
	case able <= 1:
		return "; a single sidecar has no failover"
	}
	return ""
}

// WriteMembers prints the table of 'offset-sidecar members'.
func WriteMembers(w io.Writer, s *Members) error {
	phrase.Fprintf(w, "%s\n\n", s.Summary)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "ID\tROLE\tACTIVE\tSTATE\tLAG\tIN SYNC\tLAST CONTACT\tZONE\tMACHINE\tVERSION\tPEER\tGOSSIP")
	untracked := true
	for _, m := range s.Members {
		id, active := ShortID(m.ID), ""
		if m.Self {
			id += " *"
		}
		if m.Active {
			active = "yes"
		}
		lag, inSync, contact := "-", "-", "-"
		if m.Lag != nil {
			untracked = false
			lag, inSync = fmt.Sprint(*m.Lag), map[bool]string{true: "yes", false: "no"}[*m.InSync]
		}
		if m.LastContactMS != nil {
			contact = (time.Duration(*m.LastContactMS) * time.Millisecond).String()
		}
		row := []string{id, m.Role, active, m.State, lag, inSync, contact, m.Zone, m.Machine, m.Version, m.Peer, m.Gossip}
		for i := range row {
			row[i] = cmp.Or(phrase.Escape(row[i]), "-")
		}
		fmt.Fprintln(t, strings.Join(row, "\t"))
	}
	if err := t.Flush(); err != nil {
		return err
	}
	fmt.Fprintln(w, "\n* is the sidecar that was asked")
	if untracked && len(s.Members) > 1 {
		fmt.Fprintln(w, "only the active sidecar knows lag, in sync and last contact, and it has not answered")
	}
	return nil
}
