package lab

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// Network is a bridge that connects network namespaces. Packets between namespaces can be dropped, while the host
// always reaches all of them. It needs root.
type Network struct {
	Namespaces []*Namespace

	// The bridge has a namespace of its own. On the host, Docker's firewall would drop what it forwards.
	hub, uplink string
}

// Namespace is a network namespace with its own address.
type Namespace struct {
	Host string

	name string
}

// NewNetwork makes a network of n namespaces. A process can have only one at a time.
func NewNetwork(n int) (*Network, error) {
	if os.Geteuid() != 0 {
		return nil, fmt.Errorf("network namespaces need root: run the tests as root")
	}
	if _, err := Install("network"); err != nil {
		return nil, err
	}
	id := os.Getpid() % 100_000
	subnet := fmt.Sprintf("10.213.%d", id%250)
	nw := &Network{hub: fmt.Sprintf("os%d-hub", id), uplink: fmt.Sprintf("osb%d", id)}
	steps := []string{
		"ip netns add " + nw.hub,
		fmt.Sprintf("ip -n %s link add br0 up type bridge", nw.hub),
		fmt.Sprintf("ip link add %s up type veth peer name host netns %s", nw.uplink, nw.hub),
		fmt.Sprintf("ip -n %s link set host master br0 up", nw.hub),
		fmt.Sprintf("ip addr add %s.254/24 dev %s", subnet, nw.uplink),
	}
	for i := range n {
		ns := &Namespace{Host: fmt.Sprintf("%s.%d", subnet, i+1), name: fmt.Sprintf("os%d-%d", id, i)}
		nw.Namespaces = append(nw.Namespaces, ns)
		steps = append(steps,
			"ip netns add "+ns.name,
			fmt.Sprintf("ip -n %s link add port%d type veth peer name eth0 netns %s", nw.hub, i, ns.name),
			fmt.Sprintf("ip -n %s link set port%d master br0 up", nw.hub, i),
			fmt.Sprintf("ip -n %s addr add %s/24 dev eth0", ns.name, ns.Host),
			fmt.Sprintf("ip -n %s link set eth0 up", ns.name),
			fmt.Sprintf("ip -n %s link set lo up", ns.name),
			fmt.Sprintf("ip netns exec %s nft add table inet cut", ns.name),
			fmt.Sprintf("ip netns exec %s nft add chain inet cut in { type filter hook input priority 0 ; }", ns.name),
			fmt.Sprintf("ip netns exec %s nft add set inet cut senders { type ipv4_addr ; }", ns.name),
			fmt.Sprintf("ip netns exec %s nft add rule inet cut in ip saddr @senders drop", ns.name),
		)
	}
	for _, step := range steps {
		if err := runCommand(step); err != nil {
			nw.Remove()
			return nil, err
		}
	}
	return nw, nil
}

// command returns a command that runs a program in the namespace, or on the host if ns is nil. The program replaces
// ip, so the pid is its own.
func (ns *Namespace) command(program string, args ...string) *exec.Cmd {
	if ns == nil {
		return exec.Command(program, args...)
	}
	return exec.Command("ip", append([]string{"netns", "exec", ns.name, program}, args...)...)
}

func runCommand(line string) error {
	args := strings.Fields(line)
	_, err := Run(nil, args[0], args[1:]...)
	return err
}

// Drop drops all packets from one namespace to another. The opposite direction is not affected.
func (nw *Network) Drop(from, to *Namespace) error {
	return runCommand(fmt.Sprintf("ip netns exec %s nft add element inet cut senders { %s }", to.name, from.Host))
}

// Allow undoes Drop.
func (nw *Network) Allow(from, to *Namespace) error {
	return runCommand(fmt.Sprintf("ip netns exec %s nft delete element inet cut senders { %s }", to.name, from.Host))
}

// Partition cuts the given namespaces off from all others, in both directions.
func (nw *Network) Partition(isolated ...*Namespace) error {
	for _, a := range isolated {
		for _, b := range nw.Namespaces {
			if slices.Contains(isolated, b) {
				continue
			}
			if err := nw.Drop(a, b); err != nil {
				return err
			}
			if err := nw.Drop(b, a); err != nil {
				return err
			}
		}
	}
	return nil
}

// Heal removes all drop rules.
func (nw *Network) Heal() error {
	for _, ns := range nw.Namespaces {
		if err := runCommand("ip netns exec " + ns.name + " nft flush set inet cut senders"); err != nil {
			return err
		}
	}
	return nil
}

// Remove deletes the namespaces and the bridge. Processes in them must have exited.
func (nw *Network) Remove() {
	for _, ns := range nw.Namespaces {
		_ = runCommand("ip netns del " + ns.name)
	}
	_ = runCommand("ip link del " + nw.uplink)
	_ = runCommand("ip netns del " + nw.hub)
}
