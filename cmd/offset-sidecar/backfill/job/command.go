package job

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/urfave/cli/v2"
)

const pollInterval = 3 * time.Second

// Command returns the 'wait-job' subcommand.
func Command(p *subcommand.Program) *cli.Command {
	flags := []cli.Flag{
		&cli.StringFlag{Name: "filename", Aliases: []string{"f"}, Usage: "wait for the Job in the manifest `FILE`, instead of NAME"},
		&cli.StringFlag{Name: "namespace", Aliases: []string{"n"}, Usage: "`NAMESPACE` of the Job", DefaultText: "kubectl's"},
		&cli.StringFlag{Name: "context", Usage: "`NAME` of the context in kubectl's configuration", DefaultText: "the current one"},
		&cli.StringFlag{Name: "unfinished", Usage: "if a Job by offset fails, write its unfinished parts to the range file `FILE`"},
		&cli.BoolFlag{Name: "accept-any-exit", Usage: "count a part as done however the application ends after SIGTERM"},
	}
	c := p.NewCommand("wait-job [NAME]", "wait for a Job from 'manifest --backfill', and print its result and the next step",
		run, flags, subcommand.OutputFlag)
	c.Description = "It needs kubectl, and changes nothing. It can be repeated, also after the Job has ended.\n" +
		"Exit codes: 0 the Job is complete, and the application has ended cleanly in every part, which Kubernetes\n" +
		"does not check; 1 that is not so, or the Job cannot be read; 2 invalid usage."
	return c
}

// waiter follows one Job.
type waiter struct {
	*kubectl
	invocation *subcommand.Invocation
	job        *object
	printed    map[string]bool
	ends       map[string]string // by part, why its application has not ended cleanly, or ""
	result     result
}

func run(c *subcommand.Invocation) error {
	w := &waiter{kubectl: &kubectl{environ: c.Environ()}, invocation: c, printed: map[string]bool{}, ends: map[string]string{}}
	return c.Report(&w.result, false, w.wait)
}

func (w *waiter) wait() error {
	c := w.invocation
	if c.IsSet("context") {
		w.flags = []string{"--context", c.String("context")}
	}
	ctx, stop := c.Interruptible()
	defer stop()
	if err := w.find(ctx); err != nil {
		return err
	}

	for w.job.condition("Complete") == nil && w.job.condition("Failed") == nil {
		pods, _ := w.podsOf(ctx, w.job) // after an error, the next round reads them
		w.reportProgress(pods)
		w.noteEnds(pods)
		w.reportLostNodes(ctx, pods)
		if !sleep.For(ctx, pollInterval) {
			return errors.New("interrupted; the Job continues")
		}
		if err := w.refresh(ctx); err != nil {
			return err
		}
	}
	return w.reportResult(ctx)
}

// find reads the Job that the command line names.
func (w *waiter) find(ctx context.Context) error {
	c := w.invocation
	var args []string
	switch {
	case len(c.Args) == 1 && !c.IsSet("filename"):
		args = []string{"job/" + c.Args[0][strings.LastIndex(c.Args[0], "/")+1:]}
	case len(c.Args) == 0 && c.IsSet("filename"):
		args = []string{"--filename=" + c.String("filename")}
	default:
		return c.UsageError("expected either the Job's NAME, or its manifest in -f FILE")
	}
	if c.IsSet("namespace") {
		args = append(args, "--namespace", c.String("namespace"))
	}

	found, err := w.get(ctx, args...)
	if err != nil {
		return err
	}
	found = slices.DeleteFunc(found, func(o object) bool { return o.Kind != "Job" || o.Metadata.Labels[label] == "" })
	if len(found) != 1 {
		return fmt.Errorf("'kubectl get %s' shows %s of a backfill instead of one; create the Job first, and check its namespace",
			strings.Join(args, " "), phrase.Quantity(len(found), "Job"))
	}
	w.job = &found[0]
	w.result.Job = w.job.Metadata.Name
	return nil
}

// refresh reads the Job again. It outlasts an outage of the API server, but fails if the Job is gone.
func (w *waiter) refresh(ctx context.Context) error {
	found, err := w.getBeside(ctx, w.job, "job/"+w.job.Metadata.Name)
	switch {
	case ctx.Err() != nil:
	case err != nil:
		w.printOnce(fmt.Sprintf("Warning: still waiting, although %v", err))
	case len(found) == 0 || found[0].Metadata.UID != w.job.Metadata.UID:
		return fmt.Errorf("the Job %s was deleted before it had a result", w.job.Metadata.Name)
	default:
		w.job = &found[0]
	}
	return nil
}

func (w *waiter) printOnce(text string) {
	if !w.printed[text] {
		w.printed[text] = true
		fmt.Fprintln(w.invocation.Stderr, phrase.EscapeLines(text))
	}
}
