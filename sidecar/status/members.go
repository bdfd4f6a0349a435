package status

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// Members is the response of /members: one sidecar's view of the cluster.
type Members struct {
	Summary   string   `json:"summary"`    // the cluster's health in one sentence
	Cluster   string   `json:"cluster"`    // the cluster's name
	ClusterID string   `json:"cluster_id"` // the cluster's id
	Term      uint64   `json:"term"`       // the raft term
	Members   []Member `json:"members"`    // its sidecars, voters first
}

// Member describes one sidecar. The pointer fields are null unless the active sidecar has reported them.
type Member struct {
	ID            string `json:"id"` // the sidecar's id
	Pod           string `json:"pod,omitempty"`
	Self          bool   `json:"self"`            // whether it is the one that was asked
	State         string `json:"state"`           // its state in gossip, such as alive, leaving, left or failed
	Role          string `json:"role"`            // voter, standby or forwarder; empty until it has a role
	RequestedRole string `json:"wish"`            // --role; empty for auto
	Active        bool   `json:"active"`          // whether it is the active sidecar
	Lag           *int64 `json:"lag"`             // how many log entries its replica lacks
	InSync        *bool  `json:"in_sync"`         // whether its replica is in sync
	LastContactMS *int64 `json:"last_contact_ms"` // how long ago the active sidecar heard from it
	Zone          string `json:"zone"`            // its zone
	Machine       string `json:"machine"`         // the machine or Kubernetes node that it runs on
	Version       string `json:"version"`         // its version
	Gossip        string `json:"gossip"`          // its gossip address
	Peer          string `json:"peer"`            // its peer address
	Upstream      string `json:"upstream"`        // prefix of its upstream cluster id
	// ClientACLs is true if it runs with --client-acls upstream.
	ClientACLs bool `json:"client_acls,omitempty"`
	// Encrypted reports whether its peer connections with the queried sidecar are encrypted. It is omitted if there
	// are none.
	Encrypted *bool `json:"encrypted,omitempty"`
}

// MembersOf converts replicate's member list for display, with voters first.
func MembersOf(infos []replicate.MemberInfo, self string) []Member {
	all := make([]Member, 0, len(infos))
	for _, m := range infos {
		s := Member{
			ID:            m.ID,
			Pod:           m.Pod,
			Self:          m.ID == self,
			State:         m.State,
			Role:          m.Role,
			RequestedRole: m.RequestedRole,
			Zone:          m.Zone,
			Machine:       m.Machine,
			Version:       m.Version,
			Gossip:        m.GossipAddr,
			Peer:          m.PeerAddr,
			Upstream:      m.Upstream,
			ClientACLs:    m.ClientACLs,
		}
		s.Active = m.Active && s.alive() // gossip may detect a hung leader before Raft does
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

// alive reports whether gossip considers the sidecar to be running.
func (m *Member) alive() bool { return m.State == "alive" || m.State == "leaving" }

// ActiveOf returns the node id of the active sidecar, or "" if there is none.
func ActiveOf(members []Member) string {
	if i := slices.IndexFunc(members, func(m Member) bool { return m.Active }); i >= 0 {
		return members[i].ID
	}
	return ""
}

// hasLeft reports whether the sidecar shut down cleanly and is listed only because gossip still remembers it.
func (m *Member) hasLeft() bool { return m.State == "left" && m.Role != replicate.RoleVoter }

// ShortID returns a prefix of a node id that is long enough to tell a cluster's sidecars apart.
func ShortID(id string) string { return id[:min(8, len(id))] }

// Name returns the name of the sidecar's pod if it is known, and otherwise its short id.
func (m *Member) Name() string { return cmp.Or(m.Pod, ShortID(m.ID)) }

// NoActiveSidecar describes a cluster without an active sidecar, in the summary and in the readiness checks.
const NoActiveSidecar = "no active sidecar: group requests wait, produce and fetch still work"

// census is what Summarize needs to know about the members that have not left.
type census struct {
	aliveByRole map[string]int
	eligible    int      // live sidecars that can become voters
	voters      int      // including the dead ones
	dead        []string // names of the voters that are down
	behind      []string // names of the live voters that are not in sync
	tracked     bool     // whether it is known which replicas are in sync
	active      string   // describes the active sidecar; "" if there is none

	localUpstream  string // this sidecar's upstream cluster id
	activeUpstream string // the active sidecar's
}

func takeCensus(members []Member) census {
	c := census{aliveByRole: map[string]int{}}
	for _, m := range members {
		if !m.hasLeft() {
			c.add(m)
		}
	}
	return c
}

func (c *census) add(m Member) {
	if m.alive() {
		c.aliveByRole[m.Role]++
		if m.RequestedRole != replicate.RoleClient {
			c.eligible++
		}
	}

	if m.Role == replicate.RoleVoter {
		c.voters++
		switch {
		case !m.alive():
			c.dead = append(c.dead, m.Name())
		case m.InSync != nil && !*m.InSync:
			c.behind = append(c.behind, m.Name())
		}
	}
	if m.InSync != nil {
		c.tracked = true
	}

	if m.Self {
		c.localUpstream = m.Upstream
	}
	if m.Active {
		c.activeUpstream = m.Upstream
		c.active = m.Name()
		if m.Self {
			c.active = "this sidecar, " + c.active
		}
	}
}

// Summarize describes the cluster's health in one sentence. waiting is the reason why the sidecar has not joined a
// cluster yet, if any.
func Summarize(members []Member, waiting string, autoRecover bool) string {
	if waiting != "" {
		return "not in a cluster yet: " + waiting
	}

	c := takeCensus(members)
	parts := []string{phrase.Quantity(c.voters, "voter")}
	switch {
	case len(c.dead) > 0:
		parts = append(parts, fmt.Sprintf("%d down (%s)", len(c.dead), strings.Join(c.dead, ", ")))
	case len(c.behind) > 0:
		parts = append(parts, "not in sync: "+strings.Join(c.behind, ", "))
	case c.tracked:
		parts = append(parts, "in sync")
	}

	for _, role := range []string{replicate.RoleStandby, replicate.RoleForwarder} {
		if n := c.aliveByRole[role]; n > 0 {
			parts = append(parts, phrase.Quantity(n, role))
		}
	}

	switch {
	case c.active == "":
		parts = append(parts, NoActiveSidecar)
	case c.hasOtherUpstream():
		parts = append(parts, "active is "+c.active+", which uses a different upstream cluster: "+
			"group requests wait on this sidecar; check --upstream, --cluster and --join")
	default:
		parts = append(parts, "active is "+c.active)
	}

	return strings.Join(parts, ", ") + c.failoverNote(autoRecover) + MachineNote(members) + ClientACLsNote(members)
}

// BusiestMachine returns the machine with the most running voters, and their number.
func BusiestMachine(members []Member) (machine string, voters int) {
	counts := map[string]int{}
	for _, m := range members {
		if m.Role != replicate.RoleVoter || !m.alive() || m.Machine == "" {
			continue
		}
		counts[m.Machine]++
		if counts[m.Machine] > voters {
			machine = m.Machine
			voters = counts[m.Machine]
		}
	}
	return machine, voters
}

// MachineNote returns a warning to append to the summary if voters share a machine, and the others are no majority
// without them. Otherwise it returns "".
func MachineNote(members []Member) string {
	machine, shared := BusiestMachine(members)
	voters := takeCensus(members).voters
	if shared < 2 || 2*shared < voters {
		return ""
	}
	return fmt.Sprintf("; one machine holds the quorum (%s has %d of %d voters): move a voter to another node",
		machine, shared, voters)
}

// ClientACLsNote returns a warning to append to the summary if only some running sidecars check ACLs, or "". The
// clients of the others can use every group.
func ClientACLsNote(members []Member) string {
	var off []string
	for _, m := range members {
		if m.alive() && !m.ClientACLs {
			off = append(off, m.Name())
		}
	}
	if off == nil || !slices.ContainsFunc(members, func(m Member) bool { return m.alive() && m.ClientACLs }) {
		return ""
	}
	return "; --client-acls is off on " + phrase.ShortList(off, ", ") + ": set it on every sidecar"
}

// failoverNote returns a warning about the cluster's fault tolerance to append to the summary, or "".
func (c *census) failoverNote(autoRecover bool) string {
	dead := len(c.dead)
	quorumIsLost := dead > 0 && 2*dead >= c.voters
	quorumIsAtRisk := dead > 0 && 2*(dead+1) >= c.voters

	switch {
	case quorumIsLost && autoRecover:
		return "; quorum lost, and --auto-recover is on" // the caller adds what it waits for
	case quorumIsLost:
		return "; quorum lost: restart a voter with its data, or see 'offset-sidecar recover'"
	case dead > 0 && c.active == "": // an election is in progress
		return ""
	case quorumIsAtRisk:
		return "; losing one more voter would block group requests"
	case c.eligible == 2:
		return "; two sidecars have no failover: add a third"
	case c.eligible <= 1:
		return "; a single sidecar has no failover"
	}
	return ""
}

// WriteMembers prints the table of 'offset-sidecar members'.
func WriteMembers(w io.Writer, s *Members) error {
	phrase.Fprintf(w, "%s\n\n", s.Summary)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	header := "ID\tROLE\tACTIVE\tSTATE\tLAG\tIN SYNC\tLAST CONTACT\tZONE\tMACHINE\tVERSION\tPEER\tGOSSIP"
	hasPods := slices.ContainsFunc(s.Members, func(m Member) bool { return m.Pod != "" })
	if hasPods {
		header = strings.Replace(header, "\t", "\tPOD\t", 1)
	}
	fmt.Fprintln(t, header)

	for _, m := range s.Members {
		row := memberRow(m)
		if hasPods {
			row = slices.Insert(row, 1, m.Pod)
		}
		for i := range row {
			row[i] = cmp.Or(phrase.Escape(row[i]), "-")
		}
		fmt.Fprintln(t, strings.Join(row, "\t"))
	}
	if err := t.Flush(); err != nil {
		return err
	}

	fmt.Fprintln(w, "\n* the sidecar that was queried")
	if names := unencrypted(s.Members); len(names) > 0 {
		phrase.Fprintf(w, "Unencrypted peer connections: %s\n", strings.Join(names, ", "))
	}
	tracked := slices.ContainsFunc(s.Members, func(m Member) bool { return m.Lag != nil })
	if !tracked && len(s.Members) > 1 {
		fmt.Fprintln(w, "LAG, IN SYNC and LAST CONTACT are unknown because the active sidecar did not respond")
	}
	return nil
}

// memberRow returns a member's cells in the table of WriteMembers, without its pod. Unknown values are empty.
func memberRow(m Member) []string {
	id := ShortID(m.ID)
	if m.Self {
		id += " *"
	}

	var active, lag, inSync, contact string
	if m.Active {
		active = "yes"
	}
	if m.Lag != nil {
		lag = fmt.Sprint(*m.Lag)
		inSync = "no"
		if *m.InSync {
			inSync = "yes"
		}
	}
	if m.LastContactMS != nil {
		contact = (time.Duration(*m.LastContactMS) * time.Millisecond).String()
	}
	return []string{id, m.Role, active, m.State, lag, inSync, contact, m.Zone, m.Machine, m.Version, m.Peer, m.Gossip}
}

// unencrypted returns the names of the running sidecars whose peer connections are not encrypted.
func unencrypted(members []Member) (names []string) {
	for _, m := range members {
		if m.alive() && m.Encrypted != nil && !*m.Encrypted {
			names = append(names, m.Name())
		}
	}
	return names
}
