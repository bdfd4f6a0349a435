package job

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/suggest"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// result is the JSON output of 'wait-job'.
type result struct {
	subcommand.Outcome
	Job        string           `json:"job"`                  // The Job's name.
	ByKey      bool             `json:"by_key"`               // Whether its work is split by key.
	Complete   bool             `json:"complete"`             // Whether every record was delivered and committed, and the application ended cleanly.
	Failures   []string         `json:"failures"`             // Why each unfinished part has failed.
	Unfinished []rangefile.Span `json:"unfinished,omitempty"` // The offsets that --unfinished has saved.
}

// reportResult prints the next step after a Job that has ended. It returns an error unless every part is done.
func (w *waiter) reportResult(ctx context.Context) error {
	_, isByKey := w.job.workerFlag("by-key")
	w.result.ByKey = isByKey
	pods, err := w.podsOf(ctx, w.job)
	if err != nil {
		return fmt.Errorf("the Job %s has ended, but its result is in its pods: %w", w.job.Metadata.Name, err)
	}
	w.noteEnds(pods)
	w.printCauses(ctx, pods)
	doubtful := w.printDoubts()

	switch failed := w.job.condition("Failed"); {
	case failed != nil:
		err = fmt.Errorf("the Job %s has failed (%s): %s", w.job.Metadata.Name, failed.Reason, failed.Message)
	case doubtful > 0:
		err = fmt.Errorf("the Job %s has failed (although Kubernetes shows it as complete): everything was committed, but "+
			"the last work of %s may be lost. If you know that it is not, as of an application that always ends like "+
			"that, add --accept-any-exit", w.job.Metadata.Name, phrase.Quantity(doubtful, "part"))
	default:
		w.result.Complete = true
		fmt.Fprintf(w.invocation.Stdout, "Complete: every record of Job %s was delivered and committed.\n", w.job.Metadata.Name)
		if isByKey {
			return w.printAdvance(ctx)
		}
		return nil
	}

	switch {
	case isByKey:
		return fmt.Errorf("%w\nIt has not moved the group. First delete it, because a copy may still be at work:\n  %s\n"+
			"If production has started meanwhile, run the seeks above only after that. If not, create the Job again or "+
			"start production: neither skips a record", err, w.deleteCommand())
	case w.invocation.IsSet("unfinished"):
		return errors.Join(err, w.saveUnfinished(ctx, w.invocation.String("unfinished")))
	}
	return fmt.Errorf("%w\nFor a range file with only its unfinished parts, repeat this command with --unfinished FILE", err)
}

// deleteCommand returns the command that deletes the Job and its ranges, and waits until its pods are gone.
func (w *waiter) deleteCommand() string {
	job := w.job.Metadata
	return w.commandLine(
		"delete", "job/"+job.Name, "configmap/"+job.Labels[label], "--namespace", job.Namespace, "--cascade=foreground",
	)
}

// readRanges returns the file that the Job's pods have read.
func (w *waiter) readRanges(ctx context.Context) (rangefile.File, error) {
	name := "configmap/" + w.job.Metadata.Labels[label]
	found, err := w.getBeside(ctx, w.job, name)
	if err != nil || len(found) == 0 {
		return rangefile.File{}, cmp.Or(err, fmt.Errorf("the Job's %s is gone, so its ranges are unknown", name))
	}
	return rangefile.Parse(name, []byte(found[0].Data["ranges.json"]))
}

// printAdvance prints the command that moves the group past a Job by key.
func (w *waiter) printAdvance(ctx context.Context) error {
	file, err := w.readRanges(ctx)
	if err != nil {
		return err
	}
	brokers, _ := w.job.workerFlag("upstream")
	var placeholders []phrase.Placeholder
	if brokers == "" || strings.Contains(brokers, "$(") {
		brokers = suggest.BrokerPlaceholder.Name
		placeholders = append(placeholders, suggest.BrokerPlaceholder)
	}

	args := []string{"--bootstrap", brokers}
	if _, needsLogin := w.job.workerFlag("upstream-config"); needsLogin {
		args = append(args, "--command-config", "client.properties")
		placeholders = append(placeholders, phrase.Placeholder{Name: "client.properties", Meaning: "a file with your login"})
	}
	command := suggest.AdvanceCommand(file.Group, file.Ranges.Spans(), append(args, "--execute")...)
	fmt.Fprintf(w.invocation.Stdout, "Now move group %s past them, or it processes them again. If its sidecars are running, "+
		"use the address of one, and add --live if it has members.\n  %s\n",
		phrase.Group(file.Group), w.invocation.AddNext("advance", command.Explaining(placeholders...)))
	return nil
}

// printCauses prints the last words of the Job's own containers that have failed, or else why Kubernetes has ended the pod.
func (w *waiter) printCauses(ctx context.Context, pods []object) {
	for _, pod := range pods {
		if pod.Status.Phase != "Failed" || w.isComplete(pod.part()) {
			continue
		}
		cause := cmp.Or(pod.Status.Message, "see 'kubectl describe pod "+pod.Metadata.Name+"'")
		for _, container := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
			end := container.State.Terminated
			if strings.HasPrefix(container.Name, "offset-sidecar-") && end != nil && end.ExitCode != 0 {
				cause = cmp.Or(w.lastWords(ctx, pod.Metadata.Name, container), cause)
			}
		}
		w.printFailure(pod.part(), cause)
	}
}

// printDoubts prints the completed parts that may have lost their last work, and returns their number.
func (w *waiter) printDoubts() (count int) {
	for index := range w.job.Spec.Completions {
		part := strconv.Itoa(index)
		if doubt := w.doubtAbout(part); doubt != "" && w.isComplete(part) {
			w.printFailure(part, doubt)
			count++
		}
	}
	return count
}

func (w *waiter) printFailure(part, cause string) {
	failure := fmt.Sprintf("Part %s: %s", part, cause)
	if !w.printed[failure] {
		w.result.Failures = append(w.result.Failures, failure)
	}
	w.printOnce(failure)
}

// errorPrefix starts the error with which one of the Job's own containers ends.
const errorPrefix = "offset-sidecar: "

// lastWords returns the error of a container that has failed, or "". The pod's status keeps at most 2,048 bytes of the log,
// which is too little for the seeks of many partitions.
func (w *waiter) lastWords(ctx context.Context, pod string, container containerStatus) string {
	// kubectl can also succeed with a notice that the log is gone.
	log, err := w.run(ctx, "logs", pod, "--container", container.Name, "--namespace", w.job.Metadata.Namespace)
	if err == nil && strings.Contains(string(log), errorPrefix) {
		return lastError(string(log))
	}
	if message := container.State.Terminated.Message; message != "" {
		return lastError(message) + "\n(That is from the pod's status, because its log cannot be read or lacks the error. " +
			"It may be cut, so any list of seeks may be incomplete.)"
	}
	return ""
}

// lastError returns the error at the end of a container's output.
func lastError(output string) string {
	if at := strings.LastIndex(output, errorPrefix); at >= 0 {
		output = output[at+len(errorPrefix):]
	}
	return strings.TrimSpace(output)
}

// isComplete reports whether Kubernetes counts a part as completed. Its list of those is like "1,3-5".
func (w *waiter) isComplete(part string) bool {
	if w.job.condition("Complete") != nil {
		return true
	}
	index, err := strconv.Atoi(part)
	for interval := range strings.SplitSeq(w.job.Status.CompletedIndexes, ",") {
		firstText, lastText, _ := strings.Cut(interval, "-")
		first, firstErr := strconv.Atoi(firstText)
		last, lastErr := strconv.Atoi(cmp.Or(lastText, firstText))
		if cmp.Or(err, firstErr, lastErr) == nil && first <= index && index <= last {
			return true
		}
	}
	return false
}

// saveUnfinished writes a range file with the parts that a Job by offset has not completed.
func (w *waiter) saveUnfinished(ctx context.Context, path string) error {
	file, err := w.readRanges(ctx)
	if err != nil {
		return err
	}
	text, _ := w.job.workerFlag("parts")
	count, err := strconv.Atoi(text)
	if err != nil || count < 1 {
		return errors.New("--unfinished: the Job does not show its number of parts; repeat its whole range file")
	}

	var unfinished rangefile.Ranges
	for index, ranges := range file.Ranges.Slice(count) {
		if part := strconv.Itoa(index); !w.isComplete(part) || w.doubtAbout(part) != "" {
			unfinished = unfinished.Union(ranges)
		}
	}
	file.Ranges = unfinished
	file.Origin = "" // its gaps are finished
	file.Note = "unfinished by Job " + w.job.Metadata.Name + " (" + w.job.Metadata.UID + ")"
	if _, err := rangefile.Add(path, file); err != nil {
		return fmt.Errorf("--unfinished: %w", err)
	}
	w.result.Unfinished = unfinished.ForOutput()
	fmt.Fprintf(w.invocation.Stdout, "Saved the unfinished parts to %s: %v.\n", path, unfinished)
	return nil
}
