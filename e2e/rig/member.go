package rig

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// Member is a running consumer.
type Member struct {
	*lab.Process
	Client Client
}

// Consume starts a consumer of the topic in the group.
func (c Client) Consume(t *testing.T, addr, topic, group string) *Member {
	t.Helper()
	cmd := c.Command(t, "consume", addr, topic, group, c.Mode)
	cmd.Env = append(cmd.Environ(), c.Env...)
	p, err := lab.StartCommand(c.Name, cmd)
	Check(t, err)
	return &Member{Process: p, Client: c}
}

// protocolLines returns the output so far, converted to the line protocol.
func (m *Member) protocolLines() []string {
	lines := m.Lines()
	if m.Client.translate != nil {
		for i := range lines {
			lines[i] = m.Client.translate(lines[i])
		}
	}
	return lines
}

// Assignment returns the member's current partitions, or nil before its first assignment.
func (m *Member) Assignment() []string {
	for _, line := range slices.Backward(m.protocolLines()) {
		if line == "assigned" {
			return []string{}
		}
		if ps, ok := strings.CutPrefix(line, "assigned "); ok {
			return strings.Split(ps, ",")
		}
	}
	return nil
}

// Position identifies a record in a topic.
type Position struct {
	Partition int
	Offset    int64
}

// Received returns the records that the member has printed, in order.
func (m *Member) Received() []Position {
	var all []Position
	for _, line := range m.protocolLines() {
		var p Position
		var key string
		if n, _ := fmt.Sscanf(line, "got %d %d %s", &p.Partition, &p.Offset, &key); n == 3 {
			all = append(all, p)
		}
	}
	return all
}

// Leave makes the member leave its group cleanly and waits for it to exit.
func (m *Member) Leave(t *testing.T) {
	t.Helper()
	if m.Client.leave != nil {
		Check(t, m.Client.leave(m.Process))
	} else {
		Check(t, m.WriteLine("leave"))
	}
	code, err := m.Wait()
	Check(t, err)
	if code != 0 {
		t.Fatalf("member exited with status %d after being asked to leave:\n%s", code, m.Tail(30))
	}
}

// ExpectRefused waits until Kafka has refused the consumer, and checks that it got no partitions and no records.
func (m *Member) ExpectRefused(t *testing.T) {
	t.Helper()
	_, err := m.WaitLine(0, func(line string) bool {
		line = strings.ToLower(strings.NewReplacer("_", "", " ", "").Replace(line))
		return strings.Contains(line, "inconsistentgroupprotocol") || strings.Contains(line, "groupidnotfound")
	})
	Check(t, err)
	if owned, got := m.Assignment(), m.Received(); len(owned)+len(got) > 0 {
		t.Errorf("the refused consumer owned %v and read %d records:\n%s", owned, len(got), m.Tail(30))
	}
}

// RecentOutput returns a member's last output lines, without records and commits.
func RecentOutput(m *Member) string {
	lines := slices.DeleteFunc(m.Lines(), func(l string) bool { return strings.HasPrefix(l, "got ") || l == "committed" })
	return "    " + strings.Join(lines[max(0, len(lines)-60):], "\n    ")
}

// WaitOwns waits until the member owns n partitions of a topic.
func (m *Member) WaitOwns(t *testing.T, topic string, n int) {
	t.Helper()
	wait.NoError(t, func() error {
		if owned := slices.DeleteFunc(m.OwnedPartitions(), func(p string) bool { return !strings.HasPrefix(p, topic+"/") }); len(owned) != n {
			return fmt.Errorf("%s owns %v, want %d partitions of %s", m.Name, owned, n, topic)
		}
		return nil
	})
}

// MemberIdentity returns the member id and generation that a Go driver reports.
func MemberIdentity(t *testing.T, m *Member) string {
	t.Helper()
	mark := m.Mark()
	Check(t, m.WriteLine("show"))
	line, err := m.WaitLine(mark, func(l string) bool { return strings.HasPrefix(l, "member ") })
	Check(t, err)
	return line
}

// CountAssignments returns how many assignments a member has printed.
func CountAssignments(m *Member) int {
	n := 0
	for _, line := range m.protocolLines() {
		if line == "assigned" || strings.HasPrefix(line, "assigned ") {
			n++
		}
	}
	return n
}

// OwnershipChanges returns the member's "gains" and "loses" lines, in order.
func (m *Member) OwnershipChanges() (all []OwnershipChange) {
	for _, line := range m.Lines() {
		c, what := OwnershipChange{member: m}, ""
		if n, _ := fmt.Sscanf(line, "%s %d %s", &what, &c.at, &c.partition); n == 3 &&
			(what == "gains" || what == "loses") {
			c.gained = what == "gains"
			all = append(all, c)
		}
	}
	return all
}

// OwnedPartitions returns the partitions that the member has gained and not lost, as topic/partition.
func (m *Member) OwnedPartitions() []string {
	owned := map[string]bool{}
	for _, c := range m.OwnershipChanges() {
		if owned[c.partition] = true; !c.gained {
			delete(owned, c.partition)
		}
	}
	return slices.Sorted(maps.Keys(owned))
}
