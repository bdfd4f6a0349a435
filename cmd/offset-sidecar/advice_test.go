package main

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
)

const scanInterval = 10 * time.Second

func (a *troubledApp) decode(into any, args ...string) {
	a.Helper()
	if err := json.Unmarshal([]byte(a.pod.Output(args...)), into); err != nil {
		a.Fatal(err)
	}
}

func (a *troubledApp) explain() (r report.Report) {
	a.Helper()
	a.decode(&r, "groups", "explain", "-o", "json", "--", troubledGroup)
	return r
}

func (a *troubledApp) listed() (g report.GroupSummary) {
	a.Helper()
	synctest.Wait() // a scan that is due at this instant must not change the status between two outputs

	var all report.List
	if a.decode(&all, "groups", "list", "-o", "json"); len(all.Groups) > 0 {
		g = all.Groups[0]
	}
	return g
}

// metric returns the rest of the group's line in a metric, after its name.
func (a *troubledApp) metric(name string) string {
	response, err := (&http.Client{Transport: admin.DirectTransport(a.pod.Host.Net())}).Get("http://127.0.0.1:19090/metrics")
	if err != nil {
		a.Fatal(err)
	}
	text, err := admin.ReadResponse(response)
	if err != nil {
		a.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(text), fmt.Sprintf("\n%s{group=%q", name, troubledGroup))
	line, _, _ := strings.Cut(rest, "\n")
	return line
}

// awaitStatus waits until the list shows a status, and checks that every other output shows it at that moment.
func (a *troubledApp) awaitStatus(want string) {
	a.Helper()
	for began := time.Now(); a.listed().Status != want; time.Sleep(scanInterval / 2) {
		if time.Since(began) > 15*time.Minute {
			a.Fatalf("the status is not %s:\n%s", want, a.pod.Output("groups", "explain", "-v", "--", troubledGroup))
		}
	}

	rows, err := csv.NewReader(strings.NewReader(a.pod.Output("groups", "list", "-o", "csv"))).ReadAll()
	if err != nil || rows[1][0] != "'"+troubledGroup {
		a.Fatalf("got the CSV %q (%v), want the group's name as text", rows, err)
	}
	described := a.pod.Output("groups", "describe", "--", troubledGroup)
	for output, got := range map[string]string{
		"the table": regexp.MustCompile(`group +\S+ +(\w+)`).FindStringSubmatch(a.pod.Output("groups", "list"))[1],
		"CSV":       rows[1][slices.Index(rows[0], "status")],
		"explain":   a.explain().Status,
		"describe":  regexp.MustCompile(`\nstatus +(\w+)`).FindStringSubmatch(described)[1],
	} {
		if got != want {
			a.Errorf("the status is %s in JSON, but %q in %s", want, got, output)
		}
	}

	// A list knows of these before a scan does.
	if slices.Contains([]string{"moving", "paused", "unmirrored", "refused"}, want) {
		time.Sleep(scanInterval)
	}
	if got := a.metric("offset_sidecar_group_health"); got != fmt.Sprintf(",status=%q} 1", want) {
		a.Errorf("the status is %s, but offset_sidecar_group_health has %q", want, got)
	}
	number := health.Statuses[health.StatusOf(want)].Number
	if got := a.metric("offset_sidecar_group_status"); number != health.NoNumber && got != fmt.Sprint("} ", number) {
		a.Errorf("the status is %s, but offset_sidecar_group_status has %q", want, got)
	}
}

// byHand has what an operator does besides running a step's command, by some words of the step.
type byHand map[string]func()

// follow takes the first n steps that 'groups explain' prints now, or all of them, in their order.
func (a *troubledApp) follow(actions byHand, n ...int) {
	a.Helper()
	printed, steps := a.pod.Output("groups", "explain", "--", troubledGroup), a.explain().Steps
	a.Log(printed)
	if len(steps) == 0 {
		a.Fatal("there is no advice")
	}
	for _, step := range steps[:slices.Min(append(n, len(steps)))] {
		isTaken := step.Command != nil
		if isTaken {
			a.runStep(step, printed)
		}
		for words, action := range actions {
			if strings.Contains(step.Text, words) {
				action()
				isTaken = true
			}
		}
		if !isTaken {
			a.Fatalf("the test does not know how to %s", step.Text)
		}
	}
}

func (a *troubledApp) runStep(step *report.Step, printed string) {
	a.Helper()
	if !strings.Contains(printed, " "+step.Line+"\n") || !strings.Contains(printed, step.Command.Legend()) {
		a.Errorf("the text lacks %s, or does not say what to fill in", step.Line)
	}

	args := slices.Clone(step.Command.Args[1:])
	if len(step.Command.Placeholders) > 0 {
		pasted := a.pod.Command(args...)
		code := pasted.Wait(a.T)
		if code != exit.Usage || !strings.Contains(pasted.Stderr.String(), step.Command.Placeholders[0].Name) {
			a.Errorf("%s has exited with %d, want a usage error that names the placeholder:\n%s",
				step.Line, code, pasted.Stderr.String())
		}
	}
	values := map[string]string{
		"<PARTITION>": "1", "<OFFSET>": fmt.Sprint(a.badOffset + 1), "<FILE>": filepath.Join(a.TempDir(), "bad.json"),
	}
	for _, placeholder := range step.Command.Placeholders {
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], placeholder.Name, values[placeholder.Name])
		}
	}
	a.pod.Output(args...)
}

// expectRecovery checks that the group keeps up for longer than a stall takes to show.
func (a *troubledApp) expectRecovery() {
	a.Helper()
	a.awaitStatus("moving")
	time.Sleep(2 * time.Minute)
	if g := a.listed(); g.Status != "moving" || *g.Lag > 10 {
		a.Errorf("the group has not recovered:\n%s", a.pod.Output("groups", "explain", "-v", "--", troubledGroup))
	}
}

func TestAdviceEndsAStall(t *testing.T) {
	runTroubledApp(t, func(a *troubledApp) {
		a.produceBad(hangingRecord)
		a.awaitStatus("stalled")
		a.follow(byHand{"restart it meanwhile": a.restartConsumer})
		a.expectRecovery()
	})
}

func TestAdviceEndsACrashLoop(t *testing.T) {
	runTroubledApp(t, func(a *troubledApp) {
		a.produceBad(crashingRecord)
		a.awaitStatus("crashing")
		a.follow(nil)
		a.expectRecovery()
	})
}

// An operator who asks again after the pause is still offered the skip, until it has been made.
func TestAdviceEndsAPauseForABadRecord(t *testing.T) {
	runTroubledApp(t, func(a *troubledApp) {
		a.produceBad(hangingRecord)
		a.awaitStatus("stalled")
		a.follow(byHand{"restart it meanwhile": a.restartConsumer}, 2)

		a.awaitStatus("paused")
		a.follow(byHand{"restart any that still hangs": func() {}}, 4)
		cmdtest.AssertLacks(a.T, strings.Join(a.explain().Advice, "\n"), "groups seek")
		a.follow(byHand{"restart any that still hangs": func() {}})
		a.expectRecovery()
	})
}

func TestKafkaShowsAMemberForEachPartitionOfAPausedGroup(t *testing.T) {
	runTroubledApp(t, func(a *troubledApp) {
		a.pod.Output("groups", "pause", "--topic", "orders:1", "--execute", "--", troubledGroup)
		time.Sleep(scanInterval)
		described, err := kadm.NewClient(a.producer).DescribeGroups(a.Context(), troubledGroup)
		claimed := described[troubledGroup]
		if err != nil || claimed.Protocol != "offset-sidecar.app" || len(claimed.AssignedPartitions()[troubledTopic]) != 2 {
			a.Errorf("got %+v (%v), want an exclusive claim with both partitions", claimed, err)
		}
	})
}
