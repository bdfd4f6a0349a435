package lab

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// Cluster is a set of sidecars that act as one coordinator.
type Cluster struct {
	Name     string
	Sidecars []*Sidecar
}

// Members holds the fields of the /members response that the tests use.
type Members struct {
	Summary   string   `json:"summary"`
	ClusterID string   `json:"cluster_id"`
	Term      uint64   `json:"term"`
	Members   []Member `json:"members"`
}

// Member is one sidecar in the /members response.
type Member struct {
	ID     string `json:"id"`
	Self   bool   `json:"self"`
	State  string `json:"state"`
	Role   string `json:"role"`
	Active bool   `json:"active"`
	Lag    *int64 `json:"lag"`
	InSync *bool  `json:"in_sync"`
	Zone   string `json:"zone"`
}

// NewCluster configures n sidecars that join each other, without starting them. If expect is positive, it is passed
// as --bootstrap-expect. Every sidecar also gets args.
func NewCluster(name, upstream string, n, expect int, args ...string) (*Cluster, error) {
	c := &Cluster{Name: name}
	for range n {
		dir, err := TempDir("data")
		if err != nil {
			return nil, err
		}
		c.Sidecars = append(c.Sidecars, &Sidecar{Upstream: upstream, Dir: dir})
	}
	for _, s := range c.Sidecars {
		if err := s.AssignPeerPorts(); err != nil {
			return nil, err
		}
	}
	for i, s := range c.Sidecars {
		s.Args = append(s.Args, "--cluster", name, "--machine", fmt.Sprint("machine-", i))
		if expect > 0 {
			s.Args = append(s.Args, "--bootstrap-expect", fmt.Sprint(expect))
		}
		s.Args = append(s.Args, args...)
	}
	c.SetJoinAddrs()
	return c, nil
}

// AssignPeerPorts picks new gossip and peer ports, which the sidecar uses from its next start.
func (s *Sidecar) AssignPeerPorts() error {
	port, err := loopback.Reserve(2)
	if err != nil {
		return err
	}
	host := cmp.Or(s.Host, "127.0.0.1")
	s.Gossip, s.Peer = fmt.Sprintf("%s:%d", host, port), fmt.Sprintf("%s:%d", host, port+1)
	return nil
}

// Wipe empties the data directory, so that the sidecar next starts as a new member.
func (s *Sidecar) Wipe() error {
	if err := os.RemoveAll(s.Dir); err != nil {
		return err
	}
	return os.MkdirAll(s.Dir, 0o755)
}

// SetJoinAddrs sets each sidecar's --join to the current gossip addresses. It takes effect at the next start.
func (c *Cluster) SetJoinAddrs() {
	var all []string
	for _, s := range c.Sidecars {
		all = append(all, s.Gossip)
	}
	for _, s := range c.Sidecars {
		s.Join = strings.Join(all, ",")
	}
}

// Up starts all sidecars and waits until they form a cluster with the given number of voters.
func (c *Cluster) Up(voters int) error {
	for _, s := range c.Sidecars {
		if err := s.Start(); err != nil {
			return err
		}
	}
	for _, s := range c.Sidecars {
		if err := s.Ready(); err != nil {
			return err
		}
	}
	return c.WaitSettled(voters)
}

// Kill kills all running sidecars.
func (c *Cluster) Kill() {
	for _, s := range c.Sidecars {
		if s.Process != nil && s.Alive() {
			_ = s.Signal(syscall.SIGCONT) // it may be paused
			s.Kill()
		}
	}
}

// Active returns the active sidecar. It fails unless exactly one sidecar reports that it is active.
func (c *Cluster) Active() (*Sidecar, error) {
	var active *Sidecar
	var failed error
	for i, s := range c.Sidecars {
		if s.Process == nil || !s.Alive() {
			continue
		}
		value, err := s.Metric("offset_sidecar_active")
		switch {
		case err != nil: // it may be paused, or not ready yet
			failed = errors.Join(failed, fmt.Errorf("sidecar %d: %w", i, err))
		case value == 1 && active != nil:
			return nil, errors.New("two sidecars are active")
		case value == 1:
			active = s
		}
	}
	if active == nil {
		return nil, errors.Join(errors.New("no sidecar is active"), failed)
	}
	return active, nil
}

// Members returns this sidecar's view of the cluster.
func (s *Sidecar) Members() (m Members, err error) {
	return m, s.getJSON("/members", &m)
}

// WaitSettled waits until one sidecar is active, all running sidecars agree on it, and the given number of voters are
// alive and nearly caught up. It does not wait for the in-sync set, which can exclude a sidecar for longer after
// repeated kills.
func (c *Cluster) WaitSettled(voters int) error {
	return wait.Until(func() error { return c.checkSettled(voters) })
}

func (c *Cluster) checkSettled(voters int) error {
	active, err := c.Active()
	if err != nil {
		return err
	}
	seen, err := active.Members()
	if err != nil {
		return err
	}
	id, have := "", 0
	for _, m := range seen.Members {
		if m.Self {
			id = m.ID
		}
		if m.Role == "voter" && m.State == "alive" {
			have++
		}
		if m.State == "alive" && m.Role == "voter" && !m.Self && (m.Lag == nil || *m.Lag > 100) {
			return fmt.Errorf("%s has not caught up: %s", m.ID, seen.Summary)
		}
	}
	if have != voters {
		return fmt.Errorf("%d voters are alive, want %d: %s", have, voters, seen.Summary)
	}
	for i, s := range c.Sidecars {
		if s.Process == nil || !s.Alive() {
			continue
		}
		if err := s.checkFollows(id, seen); err != nil {
			return fmt.Errorf("sidecar %d: %w", i, err)
		}
	}
	return nil
}

// checkFollows returns an error unless s agrees with the active sidecar, whose id and view are given, on who is active,
// on the cluster id, and on s being a voter.
func (s *Sidecar) checkFollows(id string, activeView Members) error {
	m, err := s.Members()
	if err != nil {
		return err
	}
	clusterID := activeView.ClusterID
	for _, o := range m.Members {
		isItsVoter := func(d Member) bool { return d.ID == o.ID && d.Role == "voter" }
		if o.Self && o.Role != "voter" && slices.ContainsFunc(activeView.Members, isItsVoter) {
			return fmt.Errorf("does not know yet that it is a voter: %s", m.Summary)
		}
	}
	for _, o := range m.Members {
		if o.ID == id && o.Active && (m.ClusterID == clusterID || m.ClusterID == "") { // a forwarder may not know the id
			return nil
		}
	}
	return fmt.Errorf("does not see %s as the active sidecar of cluster %s: %s", id, clusterID, m.Summary)
}
