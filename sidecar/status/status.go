package status

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// Sidecar is the response of /status.
type Sidecar struct {
	Summary       string             `json:"summary"`         // the cluster's health in one sentence
	Version       string             `json:"version"`         // this sidecar's version
	Cluster       string             `json:"cluster"`         // its --cluster
	Scope         string             `json:"scope,omitempty"` // the namespace, and a hash of the Kubernetes CA
	ClusterID     string             `json:"cluster_id"`      // the id of its cluster; empty until it has joined one
	NodeID        string             `json:"node_id"`         // its own id
	Pod           string             `json:"pod,omitempty"`   // its pod's name
	Role          string             `json:"role"`            // voter, standby or forwarder; empty until it has a role
	ActiveNode    string             `json:"active_node"`     // the id of the active sidecar; empty if there is none
	UptimeSeconds int64              `json:"uptime_seconds"`  // how long it has been running
	DataDir       string             `json:"data_dir"`        // its data directory; empty if it has none
	Active        bool               `json:"active"`          // whether it is the active sidecar
	Term          uint64             `json:"term"`            // the raft term in which it is active
	Draining      bool               `json:"draining"`        // whether it is shutting down
	Listen        string             `json:"listen"`          // its address for Kafka clients
	HTTP          string             `json:"http"`            // its address for health checks and metrics
	Admin         string             `json:"admin"`           // its admin address
	Gossip        string             `json:"gossip"`          // its gossip address, or off
	Peer          string             `json:"peer"`            // its peer address, or off
	Upstream      Upstream           `json:"upstream"`        // the upstream cluster, as it sees that
	Members       []Member           `json:"members"`         // the sidecars of its cluster
	Settings      map[string]string  `json:"settings"`        // its settings by name, without secrets
	Metrics       map[string]float64 `json:"metrics"`         // the values of its metrics by name
}

// Upstream describes the upstream cluster.
type Upstream struct {
	Seeds     []string   `json:"seeds"`              // the addresses in --upstream
	ClusterID string     `json:"cluster_id"`         // its cluster id
	Brokers   []Broker   `json:"brokers"`            // its brokers
	AskedAt   *time.Time `json:"asked_at,omitempty"` // when those were last looked up
	Error     string     `json:"error,omitempty"`    // why requests to its brokers fail
	Warning   string     `json:"warning,omitempty"`  // an undecodable response, or a conflict over the cluster name
	Hint      string     `json:"hint,omitempty"`     // the fix for Error, or else for Warning
	Offsets   string     `json:"offsets"`            // state of offset import and mirroring
	// OffsetsDegraded reports whether Offsets names a problem.
	OffsetsDegraded bool `json:"offsets_degraded,omitempty"`
	// Unprotected is a sample of the groups that have members but no claim. Only the active sidecar sets it.
	Unprotected      []ownership.Unprotected `json:"unprotected"`
	UnprotectedCount int                     `json:"unprotected_count"` // the number of all such groups
	// This sidecar's address for each broker, by the broker's id.
	Listeners map[string]string `json:"listeners"`
}

// Broker is one upstream broker.
type Broker struct {
	ID   int32  `json:"id"`   // the broker's id
	Addr string `json:"addr"` // its advertised address
}

// WriteSidecar prints what 'offset-sidecar status' shows.
func WriteSidecar(w io.Writer, s *Sidecar) error {
	active := "not active"
	if s.Active {
		active = fmt.Sprintf("active in term %d", s.Term)
	}
	if s.Draining {
		active += ", stopping"
	}
	cluster := s.Cluster
	if s.Scope != "" {
		cluster += " in " + s.Scope
	}
	if s.ClusterID != "" {
		cluster += " (id " + s.ClusterID + ")"
	}
	var brokers []string
	for _, b := range s.Upstream.Brokers {
		brokers = append(brokers, fmt.Sprintf("%d at %s", b.ID, b.Addr))
	}
	metadata := "no brokers known yet"
	if s.Upstream.AskedAt != nil {
		metadata = fmt.Sprintf("brokers: %s; refreshed %v ago",
			strings.Join(brokers, ", "), time.Since(*s.Upstream.AskedAt).Round(time.Second))
	}
	node := s.NodeID
	if s.Pod != "" {
		node += " in pod " + s.Pod
	}
	uptime := time.Duration(s.UptimeSeconds) * time.Second
	_, err := phrase.Fprintf(w, `%s

node          %s, %s, %s, up %v, version %s
cluster       %s
data dir      %s
listen        %s
http, admin   %s, %s
gossip, peer  %s, %s
upstream      %s (%s)
mirroring     %s
`, s.Summary, node, cmp.Or(s.Role, "no role"), active, uptime, s.Version, cluster,
		cmp.Or(s.DataDir, "none (in memory)"), s.Listen, s.HTTP, s.Admin, s.Gossip, s.Peer,
		strings.Join(s.Upstream.Seeds, ","), metadata, s.Upstream.Offsets)
	problems := [][2]string{{"error", s.Upstream.Error}, {"warning", s.Upstream.Warning}, {"hint", s.Upstream.Hint}}
	for _, line := range problems {
		if line[1] != "" && err == nil {
			_, err = phrase.Fprintf(w, "%-13s %s\n", line[0], line[1])
		}
	}
	if u := s.Upstream; len(u.Unprotected) > 0 && err == nil {
		_, err = phrase.Fprintf(w, "\nNot protected: %s with members but no upstream claim. "+
			"A consumer that connects directly could read the same partitions.\n",
			phrase.Quantity(u.UnprotectedCount, "group"))
		for _, g := range u.Unprotected {
			if err == nil {
				_, err = phrase.Fprintf(w, "  %s: %s\n", g.Group, g.Why)
			}
		}
		if more := u.UnprotectedCount - len(u.Unprotected); more > 0 && err == nil {
			_, err = phrase.Fprintf(w, "  and %d more\n", more)
		}
	}
	return err
}
