//go:build e2e

package throttle

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// incidentCommands returns the arguments of each command in the guide's incident.
func incidentCommands(t *testing.T) (commands [][]string) {
	guide, err := os.ReadFile(filepath.Join(rig.Paths(t).Root, "docs/guides/throttling.md"))
	rig.Check(t, err)
	_, section, _ := strings.Cut(string(guide), "\n## Replaying into a database that has just recovered\n")
	section, _, _ = strings.Cut(section, "\n## ")

	for _, line := range regexp.MustCompile(`(?m)^ *offset-sidecar (.*)$`).FindAllStringSubmatch(section, -1) {
		var args []string
		for _, word := range regexp.MustCompile(`"[^"]*"|\S+`).FindAllString(line[1], -1) {
			args = append(args, strings.Trim(word, `"`))
		}
		commands = append(commands, args)
	}
	return commands
}

func TestIncidentOfTheGuideWorksAsWritten(t *testing.T) {
	rig.UseDefaults(t)
	k := threeBrokers(t)
	c := rig.StartCluster(t, k, 3, 3)
	g := newGroup(t, k, c.Sidecars[0].Addr(), "billing")
	for i, name := range []string{"java-eager-auto", "librdkafka-eager-auto", "franz-go-eager-auto"} {
		g.join(worker(t, name), c.Sidecars[i].Addr())
	}
	g.awaitMembers()
	g.send(g.producer(), 10, allPartitions...)
	rig.WaitCaughtUp(t, rig.NewAdmin(t, g.addr), g.name, g.name)

	failedAt := time.Now()
	g.produce(5000, allPartitions...)
	rig.WaitCaughtUp(t, rig.NewAdmin(t, g.addr), g.name, g.name)

	var steps []string
	var resumedAt time.Time
	var rate int
	for _, args := range incidentCommands(t) {
		for i, arg := range args {
			switch arg {
			case "--to":
				args[i+1] = fmt.Sprint("@", failedAt.UnixMilli())
			case "--rate":
				rate, _ = strconv.Atoi(args[i+1]) // 0 for off
			}
		}

		began := time.Now()
		rig.RunCLI(t, append(args, "--bootstrap", g.addr))
		steps = append(steps, args[1])
		if args[1] == "resume" {
			resumedAt = began
		}
		if !resumedAt.IsZero() && rate > 0 && args[1] != "explain" {
			g.checkRate(began, rate, 12)
		}
	}
	if got := strings.Join(steps, " "); got != "pause throttle undo resume explain throttle throttle" {
		t.Fatalf("the guide has the steps %q", got)
	}
	g.checkReadOnce(resumedAt)
}

func TestLimitIsRefusedUntilTheUpgradeIsFinished(t *testing.T) {
	k := rig.SharedLiveKafka(t)
	c := rig.OlderCluster(t, k, "0.9.0")
	g := newGroup(t, k, rig.BootstrapAddrs(c), "upgraded")
	g.join(worker(t, "franz-go-eager-auto"), g.addr)
	g.awaitMembers()

	for _, s := range c.Sidecars {
		out, err := rig.TryCLI(t, "groups", "throttle", g.name, "--rate", "50", "--bootstrap", g.addr, "--execute")
		if err == nil || !strings.Contains(out, "0.9.0 or older") {
			t.Fatalf("want a refusal that names the old version, got %v:\n%s", err, out)
		}
		rig.Upgrade(t, c, s)
	}

	g.throttle(50)
	began := time.Now()
	g.produce(500, allPartitions...)
	g.checkRate(began, 50, 10)
}
