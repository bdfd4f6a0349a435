package job

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/urfave/cli/v2"
)

// cluster is a kubectl that prints a file for each kind of object.
type cluster struct {
	*testing.T
	dir string
	out syncbuf.Buffer
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{T: t, dir: t.TempDir()}
	t.Setenv("PATH", c.dir+":"+os.Getenv("PATH"))
	c.set("kubectl", fmt.Sprintf("#!/bin/sh\n[ $1 = logs ] && set -- $1 logs\ncat %s/${2%%/*}\n", c.dir))

	ranges := rangefile.File{Group: "billing", Ranges: rangefile.Ranges{{Topic: "orders", Start: 10, Stop: 50}}}
	quoted, _ := json.Marshal(string(ranges.Encode()))
	c.set("configmap", fmt.Sprintf(`{"data": {"ranges.json": %s}}`, quoted))
	c.set("pods", "")
	return c
}

func (c *cluster) set(name, content string) {
	path := filepath.Join(c.dir, name)
	if err := os.WriteFile(path+".new", []byte(content), 0o700); err != nil {
		c.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		c.Fatal(err)
	}
}

func (c *cluster) setJob(split, status string) {
	c.set("job", fmt.Sprintf(`{"kind": "Job", "metadata": {"name": "j", "labels": {%q: "j"}}, "status": {%s},
		"spec": {"completions": 4, "template": {"spec": {"initContainers": [
			{"name": "offset-sidecar-check", "args": ["--parts=4", "--upstream=kafka:9092", %q]},
			{"name": "offset-sidecar"}, {"name": "offset-sidecar-guard"}, {"name": "helper"}, {"name": "app"}]}}}}`, label, status, split))
}

func (c *cluster) setPod(metadata, status string) {
	c.set("pods", fmt.Sprintf(`{"kind": "List", "items": [{"spec": {"nodeName": "n1"}, "status": {%s},
		"metadata": {%s "annotations": {"batch.kubernetes.io/job-completion-index": "1"}}}]}`, status, metadata))
}

// setEnds gives each part a pod that has succeeded, whose container app has the given status. "" stands for no pod.
func (c *cluster) setEnds(statuses ...string) {
	var pods []string
	for index, status := range statuses {
		if status != "" {
			pods = append(pods, fmt.Sprintf(`{
				"metadata": {"name": "j-%d", "annotations": {"batch.kubernetes.io/job-completion-index": "%[1]d"}},
				"status": {"phase": "Succeeded", "containerStatuses": [{"name": "offset-sidecar-wait",
					"state": {"terminated": {"finishedAt": "2030-01-01T00:00:10Z"}}}],
				"initContainerStatuses": [{"name": "injected", %s}, {"name": "helper", %s}, {"name": "app", %s}]}}`,
				index, exited(1), exited(0), status))
		}
	}
	c.set("pods", `{"kind": "List", "items": [`+strings.Join(pods, ",")+`]}`)
}

func exited(code int) string { return fmt.Sprintf(`"state": {"terminated": {"exitCode": %d}}`, code) }

// restarted is the status of a container that has crashed at some second, and then ended cleanly.
func restarted(second int) string {
	return fmt.Sprintf(`%s, "lastState": {"terminated": {"exitCode": 1, "finishedAt": "2030-01-01T00:00:%02dZ"}}`, exited(0), second)
}

func (c *cluster) waitJob(flags ...string) int {
	p := &subcommand.Program{
		Subcommands: func(p *subcommand.Program) []*cli.Command { return []*cli.Command{Command(p)} },
		Stdout:      &c.out, Stderr: &c.out, Lookup: os.LookupEnv, Environ: os.Environ,
	}
	return p.Run(append([]string{"offset-sidecar", "wait-job", "j"}, flags...))
}

func (c *cluster) expect(code, wantCode int, want string) {
	c.Helper()
	if code != wantCode || !strings.Contains(c.out.String(), want) {
		c.Errorf("exit code %d, want %d and %q:\n%s", code, wantCode, want, c.out.String())
	}
}

const (
	byKey    = "--by-key=true"
	byOffset = "--parts=4"
	complete = `"conditions": [{"type": "Failed", "status": "False"}, {"type": "Complete", "status": "True"}]`
	failed   = `"conditions": [{"type": "Failed", "status": "True"}], "completedIndexes": "0,2-3"`
)

func TestOnlyACompleteJobByKeyGetsTheCommandThatMovesTheGroup(t *testing.T) {
	c := newCluster(t)
	c.setJob(byKey, failed)
	c.setPod("", `"phase": "Failed", "containerStatuses": [{"name": "offset-sidecar-wait",
		"state": {"terminated": {"exitCode": 4, "message": "running\noffset-sidecar: group billing has members\n"}}}]`)
	c.expect(c.waitJob(), 1, "Part 1: group billing has members\n")
	c.setJob(byOffset, complete)
	c.setEnds(exited(0), exited(143), restarted(1), exited(0))
	c.expect(c.waitJob(), 0, "Complete")
	cmdtest.AssertLacks(t, c.out.String(), "advance")

	c.setJob(byKey, complete)
	c.expect(c.waitJob(), 0, "groups advance billing orders:0:10-49 --bootstrap kafka:9092 --execute\n")
}

func TestPartIsDoneOnlyIfItsApplicationHasEndedCleanly(t *testing.T) {
	for status, want := range map[string]string{
		exited(1):                  "container app did not end cleanly (exit status 1)",
		exited(137):                "terminationGracePeriodSeconds",
		restarted(10):              "exit status 1",
		`"state": {"running": {}}`: "does not show how",
		"":                         "pod is gone",
	} {
		c := newCluster(t)
		c.setEnds(exited(0), exited(0), status, exited(0))
		c.setJob(byKey, complete)
		c.expect(c.waitJob(), 1, want)
		c.expect(1, 1, "neither skips a record")
		c.expect(1, 1, "--accept-any-exit")
		cmdtest.AssertLacks(t, c.out.String(), "advance")
		cmdtest.AssertLacks(t, c.out.String(), "Complete:")

		c.setJob(byOffset, complete)
		c.expect(c.waitJob("--unfinished", filepath.Join(t.TempDir(), "rest.json")), 1, "rest.json: orders-0 offsets 30 to 39.")

		c.expect(c.waitJob("--accept-any-exit"), 0, "Complete:")
		c.setJob("--accept-any-exit=true", complete)
		c.expect(c.waitJob(), 0, "Complete:")
	}
}

// Kubernetes deletes a finished pod with its node, which an autoscaler may remove while other parts run.
func TestEndOfAPartIsRememberedAfterItsPodIsGone(t *testing.T) {
	c := newCluster(t)
	c.set("kubectl", fmt.Sprintf("#!/bin/sh\ncd %s\ncat ${2%%%%/*}\n[ $2 != pods ] || : >seen\n", c.dir))
	c.setJob(byOffset, `"active": 1`)
	c.setEnds(exited(0), exited(0), exited(0))
	code := make(chan int)
	go func() { code <- c.waitJob() }()
	wait.NoError(t, func() error { return os.Remove(filepath.Join(c.dir, "seen")) })

	c.setEnds("", "", "", exited(0))
	c.setJob(byOffset, complete)
	c.expect(<-code, 0, "Complete:")
}

func TestSeeksComeFromTheLogAndFollowTheDeletion(t *testing.T) {
	c := newCluster(t)
	c.setJob(byKey, failed)
	c.setPod("", `"phase": "Failed", "containerStatuses": [{"name": "offset-sidecar-wait",
		"state": {"terminated": {"exitCode": 4, "message": "last seek"}}}]`)
	cause := "move the group back:\n" + strings.Repeat("  offset-sidecar groups seek billing &&\n", 100) + "last seek\n"
	c.set("logs", "reading\noffset-sidecar: "+cause)
	c.expect(c.waitJob(), 1, "Part 1: "+cause)
	c.expect(1, 1, "--cascade=foreground\nIf production has started meanwhile, run the seeks above only after that")
	cmdtest.AssertLacks(t, c.out.String(), "may be cut")

	c.set("logs", "unable to retrieve container logs")
	c.expect(c.waitJob(), 1, "may be cut")
}

func TestUnfinishedPartsOfAJobByOffsetAreSaved(t *testing.T) {
	c := newCluster(t)
	c.setJob(byOffset, failed)
	c.setEnds(exited(0), "", exited(0), exited(1))
	path := filepath.Join(t.TempDir(), "rest.json")
	c.expect(c.waitJob("--unfinished", path), 1, "has failed")

	file, err := rangefile.Read(path)
	if want := (rangefile.Ranges{{Topic: "orders", Start: 20, Stop: 30}, {Topic: "orders", Start: 40, Stop: 50}}); err != nil || !slices.Equal(file.Ranges, want) {
		t.Errorf("got %v (%v), want %v", file.Ranges, err, want)
	}
}

func TestPartThatHasLostItsNodeIsNamedWithTheTaint(t *testing.T) {
	for name, lose := range map[string]func(*cluster){
		"the node is not ready": func(c *cluster) {
			c.setPod("", `"phase": "Running"`)
			c.set("nodes", `{"metadata": {"name": "n1"}, "status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}`)
		},
		"nodes cannot be read, and the pod does not end": func(c *cluster) {
			c.setPod(`"deletionTimestamp": "2020-01-01T00:00:00Z",`, `"phase": "Running"`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			c.setJob(byKey, `"active": 1`)
			lose(c)
			code := make(chan int)
			go func() { code <- c.waitJob() }()
			wait.For(t, "the taint is printed", func() bool {
				return strings.Contains(c.out.String(), "kubectl taint nodes n1 "+outOfService+"\n")
			})

			c.set("job", "")
			c.expect(<-code, 1, "was deleted")
			c.expect(1, 1, outOfService+"-\n")
		})
	}
}

func TestPodThatDoesNotStartOrEndIsExplained(t *testing.T) {
	const noImage = `"initContainerStatuses": [{"name": "app", "state": {"waiting": {"reason": "ImagePullBackOff", "message": "No tag"}}}]`
	const noNode = `"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "No cpu"}]`
	for _, test := range []struct{ metadata, status, progress, cause string }{
		{"", `"phase": "Pending", ` + noImage, "0 running, 1 not started", "container app has ImagePullBackOff. No tag"},
		{"", `"phase": "Pending", ` + noNode, "0 running, 1 not started", "no node (Unschedulable). No cpu"},
		{`"deletionTimestamp": "2020-01-01T00:00:00Z",`, `"phase": "Running"`, "1 running", "although its node n1 is ready"},
	} {
		c := newCluster(t)
		c.setJob(byKey, `"active": 1`)
		c.setPod(test.metadata, test.status)
		c.set("nodes", `{"metadata": {"name": "n1"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}`)
		code := make(chan int)
		go func() { code <- c.waitJob() }()
		wait.For(t, test.cause+" is printed", func() bool { return strings.Contains(c.out.String(), test.cause) })

		c.set("job", "")
		c.expect(<-code, 1, test.progress)
		cmdtest.AssertLacks(t, c.out.String(), "taint")
	}
}

func TestErrorOfKubectlComesWithoutItsLog(t *testing.T) {
	c := newCluster(t)
	c.set("kubectl", "#!/bin/sh\necho 'E0109 09:45:55.248919 28129 memcache.go:265] retry' >&2\necho refused >&2\nexit 1\n")
	_, err := (&kubectl{}).run(t.Context(), "get", "job/j")
	if want := "kubectl get job/j: exit status 1: refused"; err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
