package quiet

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Process is the directory of a process in /proc.
type Process string

// Self is the calling process.
const Self Process = "/proc/self"

// read returns the content of a file in /proc, or "" if its process has ended or is hidden.
func read(path string) string {
	content, _ := os.ReadFile(path)
	return string(content)
}

func list(pattern string) []string {
	paths, _ := filepath.Glob(pattern)
	return paths
}

func (p Process) threads() []string { return list(string(p) + "/task/*") }

// sibling returns the process with some id in the same /proc.
func (p Process) sibling(pid string) Process {
	return Process(filepath.Join(filepath.Dir(string(p)), pid))
}

// Descendants returns the children of a process, their children, and so on.
func (p Process) Descendants() (all []Process) {
	for _, thread := range p.threads() {
		for pid := range strings.FieldsSeq(read(thread + "/children")) {
			child := p.sibling(pid)
			all = append(all, child)
			all = append(all, child.Descendants()...)
		}
	}
	return all
}

// Neighbors returns the processes that p can see, except process 1 and those with p's name. In a pod that shares its
// processes, the former is the pod's placeholder.
func (p Process) Neighbors() (all []Process) {
	name := read(string(p) + "/comm")
	for _, dir := range list(string(p.sibling("[0-9]*"))) {
		if Process(dir) != p.sibling("1") && read(dir+"/comm") != name {
			all = append(all, Process(dir))
		}
	}
	return all
}

// ShowsWakeups reports whether the kernel has counted a wake-up of any of some processes. A sandbox's kernel may not.
func ShowsWakeups(processes []Process) bool {
	for _, p := range processes {
		for _, thread := range p.threads() {
			if _, wakeups := readThread(thread); wakeups > 0 {
				return true
			}
		}
	}
	return false
}

// IsConnectedTo reports whether p has a TCP connection with any of some processes.
func (p Process) IsConnectedTo(others []Process) bool {
	ours := p.connections()
	return slices.ContainsFunc(others, func(other Process) bool {
		return slices.ContainsFunc(other.connections(), func(theirs connection) bool {
			return slices.Contains(ours, connection{localPort: theirs.remotePort, remotePort: theirs.localPort})
		})
	})
}

// connection lacks the addresses, which its two ends may write differently: Java maps IPv4 into IPv6.
type connection struct{ localPort, remotePort string }

func (p Process) connections() (all []connection) {
	files := map[string]bool{}
	for _, descriptor := range list(string(p) + "/fd/*") {
		target, _ := os.Readlink(descriptor)
		files[target] = true
	}

	// The tables have all sockets of the network namespace (proc_net(5)).
	const local, remote, inode = 1, 2, 9
	for line := range strings.Lines(read(string(p)+"/net/tcp") + read(string(p)+"/net/tcp6")) {
		fields := strings.Fields(line)
		if len(fields) > inode && files["socket:["+fields[inode]+"]"] {
			_, localPort, _ := strings.Cut(fields[local], ":")
			_, remotePort, _ := strings.Cut(fields[remote], ":")
			all = append(all, connection{localPort, remotePort})
		}
	}
	return all
}
