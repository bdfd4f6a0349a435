//go:build e2e

package backfill

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// followGuide runs the shell block under a heading of the guide, beside the range file. ./app is the application, and
// more has other programs, as shell scripts by name. replacements has pairs of text in the block, and what to run instead.
func (s *scene) followGuide(heading string, more map[string]string, replacements ...string) *lab.Process {
	page, err := os.ReadFile(filepath.Join(rig.Paths(s.T).Root, "docs/guides/backfill.md"))
	rig.Check(s.T, err)
	_, script, _ := strings.Cut(string(page), "# "+heading+"\n")
	_, script, _ = strings.Cut(script, "```sh\n")
	script, _, _ = strings.Cut(script, "```")
	script = strings.NewReplacer(append(replacements,
		"--upstream kafka:9092", "--upstream "+s.kafka.Addrs()+" --allow-listener --final-wait 2s",
		"kafka:9092", s.kafka.Addrs(), "billing", s.name, "orders", s.name)...).Replace(script)

	binary, err := lab.Binary()
	rig.Check(s.T, err)
	app := s.app("plain")
	var words []string
	for _, word := range app.Args {
		words = append(words, phrase.ShellQuote(word))
	}
	more["app"] = "exec " + strings.Join(words, " ")
	more["offset-sidecar"] = fmt.Sprintf(`exec %s "$@"`, phrase.ShellQuote(binary))

	dir := filepath.Dir(s.path)
	for name, content := range more {
		rig.Check(s.T, os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+content+"\n"), 0o755))
	}
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	cmd.Env = slices.Concat(app.Environ(), noLocalSidecar, []string{"PATH=" + dir + ":" + os.Getenv("PATH")})
	return rig.StartBackground(s.T, "guide", cmd)
}

// inAnyOrder is the replacement for a split by offset of records with keys.
var inAnyOrder = []string{"--execute", "--any-order --execute"}

func TestRehearsalProcessesAHundredRecordsOfEachPartition(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 2)
	for partition := range int32(2) {
		s.produce(partition, values(300))
		s.addRange(partition, 20, 300)
	}
	p := s.followGuide("Rehearsing", map[string]string{}, inAnyOrder...)

	s.ranges = s.ranges.First(100)
	s.expectExact(p, "Done: 200 offsets", "only a rehearsal")
}

func TestRecordThatIsLeftOutCrashesNothing(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.produce(0, slices.Concat(values(17), []string{"crash"}, values(22)))
	s.addRange(0, 10, 40)
	p := s.followGuide("Leaving out a record", map[string]string{}, inAnyOrder...)

	s.ranges = s.ranges.Without(rangefile.Ranges{{Topic: s.name, Start: 17, Stop: 18}})
	s.expectExact(p, "Done: 29 offsets")
}

// dockerStandIn needs no engine. Like Docker, it passes on only the variables that -e names. It refuses a container that
// could not reach its worker, or whose first process would ignore SIGTERM.
const dockerStandIn = `case " $* " in *" --network host "*) ;; *) exit 125 ;; esac
case " $* " in *" --init "*) ;; *) exit 125 ;; esac
variables=
while [ $# -gt 1 ]; do
  if [ "$1" = -e ]; then variables="$variables $2=$(printenv "$2")"; fi
  shift
done
exec env -i $variables ./app`

func TestRecipeForAnImagePassesWhatTheApplicationNeeds(t *testing.T) {
	s := simpleScene(t)
	s.expectExact(s.followGuide("If the application is an image", map[string]string{"docker": dockerStandIn}, inAnyOrder...))
}
