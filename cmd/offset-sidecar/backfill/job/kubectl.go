package job

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"
)

// label is on a backfill's Job, ConfigMap and pods. Its value is the Job's name.
const label = "offset-sidecar/backfill"

// object has the fields that matter here of a Job, a pod, a node, a ConfigMap, or a list of those.
type object struct {
	Kind     string
	Items    []object
	Data     map[string]string
	Metadata struct {
		Name, Namespace, UID string
		Labels, Annotations  map[string]string
		DeletionTimestamp    time.Time
	}
	Spec struct {
		NodeName    string
		Completions int
		Template    struct {
			Spec struct {
				InitContainers []struct {
					Name string
					Args []string
				}
			}
		}
	}
	Status struct {
		Phase, Message                           string
		Active, Succeeded, Failed                int
		CompletedIndexes                         string
		Conditions                               []condition
		InitContainerStatuses, ContainerStatuses []containerStatus
	}
}

type condition struct{ Type, Status, Reason, Message string }

type containerStatus struct {
	Name             string
	State, LastState struct {
		Terminated *termination
		Waiting    struct{ Reason, Message string }
	}
}

type termination struct {
	ExitCode   int
	Message    string
	FinishedAt time.Time
}

// condition returns the condition of a type if it is true, and otherwise nil.
func (o *object) condition(name string) *condition {
	for i, c := range o.Status.Conditions {
		if c.Type == name && c.Status == "True" {
			return &o.Status.Conditions[i]
		}
	}
	return nil
}

// workerFlag returns the value of a flag of a Job's workers, and whether they have it.
func (o *object) workerFlag(name string) (value string, isSet bool) {
	for _, container := range o.Spec.Template.Spec.InitContainers {
		if container.Name != "offset-sidecar-check" {
			continue
		}
		for _, arg := range container.Args {
			if value, isSet := strings.CutPrefix(arg, "--"+name+"="); isSet {
				return value, true
			}
		}
	}
	return "", false
}

// part returns the index of a pod's part.
func (o *object) part() string {
	return o.Metadata.Annotations["batch.kubernetes.io/job-completion-index"]
}

// kubectl runs the program of that name.
type kubectl struct {
	environ []string
	flags   []string // that select the cluster
}

// logLine matches what kubectl logs about each retry before it prints its error.
var logLine = regexp.MustCompile(`(?m)^[EW]\d{4} \d\d:.*\n`)

// run returns the output of a subcommand, which has at least one argument.
func (k *kubectl) run(ctx context.Context, args ...string) ([]byte, error) {
	const timeout = 30 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "kubectl", slices.Concat(k.flags, args)...)
	var stderr bytes.Buffer
	cmd.Env = k.environ
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		cause := logLine.ReplaceAll(stderr.Bytes(), nil)
		return nil, fmt.Errorf("kubectl %s %s: %w: %s", args[0], args[1], err, bytes.TrimSpace(cause))
	}
	return output, nil
}

// get returns the objects that some arguments name, without those that do not exist.
func (k *kubectl) get(ctx context.Context, args ...string) ([]object, error) {
	output, err := k.run(ctx, slices.Concat([]string{"get"}, args, []string{"--ignore-not-found", "-o", "json"})...)
	if err != nil || len(bytes.TrimSpace(output)) == 0 {
		return nil, err
	}

	var result object
	if err := json.Unmarshal(output, &result); err != nil {
		return nil, fmt.Errorf("kubectl get %s: %w", args[0], err)
	}
	if strings.HasSuffix(result.Kind, "List") {
		return result.Items, nil
	}
	return []object{result}, nil
}

// getBeside is get in the namespace of a Job.
func (k *kubectl) getBeside(ctx context.Context, job *object, args ...string) ([]object, error) {
	return k.get(ctx, append(args, "--namespace", job.Metadata.Namespace)...)
}

func (k *kubectl) podsOf(ctx context.Context, job *object) ([]object, error) {
	return k.getBeside(ctx, job, "pods", "--selector", "batch.kubernetes.io/controller-uid="+job.Metadata.UID)
}
