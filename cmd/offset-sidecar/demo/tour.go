package demo

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

const programName = "offset-sidecar"

// Tour is the text that introduces the shop, with commands that can be pasted into a shell.
type Tour struct {
	Executable string // the path of this program
	Bootstrap  string // the sidecar's address for clients
	Admin      string // its admin address, or "off"
	Flags      string // with which a command finds the sidecar, if it needs any
}

// steps are the suggested commands, without the program's name.
var steps = []struct{ purpose, command string }{
	{"See each group's lag and status.", "groups list"},
	{"Ask why billing is stuck.", "groups explain billing"},
	{"Look at its next records. The first has a total that is not a number.", "groups peek billing"},
	{"Get past that record.",
		fmt.Sprintf("groups seek billing --topic %s:%d --to %d --live --execute", ordersTopic, badPartition, badOffset+1)},
	{"Rewind shipping by 30 s, while it runs.", "groups undo shipping --to 30s --live --execute"},
	{"Pause it for a minute.", "groups pause shipping --until 1m --execute"},
}

func (t Tour) String() string {
	var text strings.Builder
	fmt.Fprintf(&text, `
A demo shop is running, with three consumer groups:

    shipping    keeps up with the orders
    billing     gets stuck on a bad order
    analytics   is far behind on the clicks

Clients:   bootstrap.servers = %s
`, t.Bootstrap)
	if t.Admin != "off" {
		fmt.Fprintf(&text, "Dashboard: http://%s\n", t.Admin)
	}

	text.WriteString("\nAs in production, a stall takes a minute to show.\n" +
		"Wait 80 s, and paste these commands into another terminal, one at a time.\n\n")
	program, setup := t.program()
	if setup != "" {
		fmt.Fprintf(&text, "    %s\n\n", setup)
	}
	for _, step := range steps {
		command := strings.TrimSpace(program + " " + step.command + " " + t.Flags)
		fmt.Fprintf(&text, "  %s\n    %s\n", step.purpose, command)
	}

	fmt.Fprintf(&text, "\nTo let analytics catch up, %s.\n", phrase.SeeHelp("backfill", "examples/backfill/README.md"))
	text.WriteString("Press Ctrl-C to stop. All data is in memory and is lost on exit.\n\n")
	return text.String()
}

// program returns the word that runs this program in a shell, and the command that must come first, if any. The usual
// name is preferred to a path, because the commands suggest further commands by that name.
func (t Tour) program() (word, setup string) {
	switch {
	case isInPath(t.Executable):
		return programName, ""
	case filepath.Base(t.Executable) == programName: // as after 'go run'
		return programName, "export PATH=" + phrase.ShellQuote(filepath.Dir(t.Executable)) + `:"$PATH"`
	}
	return phrase.ShellQuote(t.Executable), ""
}

// isInPath reports whether the program's name leads a shell to the file executable.
func isInPath(executable string) bool {
	path, err := exec.LookPath(programName)
	if err != nil {
		return false
	}
	found, foundErr := os.Stat(path)
	wanted, wantedErr := os.Stat(executable)
	return foundErr == nil && wantedErr == nil && os.SameFile(found, wanted)
}
