package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/status"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/phrase"
)

// The functions in this file fill in missing flags and group details by querying the running sidecar.

// configWithUpstream returns the configuration for a subcommand that contacts the upstream cluster directly. If
// --upstream is not set, it uses the running sidecar's.
func configWithUpstream(c *subcommand.Invocation) (*settings.Config, error) {
	config, err := c.Config("run")
	if err != nil || len(config.Upstream.Seeds) > 0 {
		return config, err
	}
	running, err := runningSource(config.Admin.Admin)
	if err != nil {
		return nil, exit.UsageError(fmt.Errorf(
			"--upstream HOST:PORT is missing, and cannot be read from a sidecar at --admin %s: %w",
			config.Admin.Admin, err))
	}
	return c.Config("run", running)
}

// runningSource returns a Source for the upstream settings of the sidecar at addr.
func runningSource(addr string) (settings.Source, error) {
	var running status.Sidecar
	if err := admin.FetchJSON(addr, "/status", &running); err != nil {
		return settings.Source{}, err
	}
	known := map[string]string{"upstream": strings.Join(running.Upstream.Seeds, ",")}
	for _, name := range []string{"upstream-config", "upstream-offsets"} {
		known[name] = running.Settings[name]
	}
	return settings.Source{
		From: func(*settings.Setting) string { return "the sidecar at --admin " + addr },
		Get:  func(s *settings.Setting) (string, bool) { return known[s.Name], known[s.Name] != "" },
	}, nil
}

// adoptEligible adopts the groups that eligibleGroups accepts.
func adoptEligible(c *subcommand.Invocation) error {
	eligible, err := eligibleGroups(c)
	if err != nil {
		return err
	}
	if len(eligible) == len(c.Args) {
		return migrate(ownerSidecars)(c)
	}
	if c.Args = eligible; len(eligible) == 0 {
		return errCheckFailed
	}
	return cmp.Or(migrate(ownerSidecars)(c), exit.PartialError(errCheckFailed))
}

// eligibleGroups returns the arguments without the groups that the sidecars have never served and that either have
// upstream members or do not exist. It prints the reason for each one that it drops.
func eligibleGroups(c *subcommand.Invocation) (eligible []string, err error) {
	// Release the signal handler on return, so that migrate gets the next signal.
	ctx, sidecarClient, done, err := connectBootstrap(c)
	if err != nil {
		return nil, err
	}
	defer done()
	if err := sidecarClient.checkUpstreamResponds(ctx, c.Args); err != nil {
		return nil, err
	}
	listed, complete, err := sidecarClient.listForMigration(ctx, c.Args)
	if err != nil {
		return nil, err
	}
	for _, group := range c.Args {
		if _, used := listed[group]; !used && group != "" { // migrate reports the empty name
			if status, err := checkUpstreamGroup(ctx, c, sidecarClient, group); err == nil && !status.OK &&
				(len(status.Members) > 0 || status.NotFound && complete) {
				phrase.Fprintf(c.Stderr, "%s: %s\n", group, status.Verdict)
				continue
			}
		}
		eligible = append(eligible, group)
	}
	return eligible, nil
}

// upstreamProbeTimeout must be below the default --commit-timeout. Otherwise the sidecar would return an error code
// before the probe times out.
const upstreamProbeTimeout = 3 * time.Second

// checkUpstreamResponds describes the first group that is upstream or migrating, and returns an error if that times
// out. Without it, adopt would wait for several timeouts before it fails.
func (k *kafkaClient) checkUpstreamResponds(ctx context.Context, groups []string) error {
	owners, _ := k.requestOwners(ctx, ownerSidecars, groups, true) // migrate reports the errors
	i := slices.IndexFunc(groups, func(group string) bool { return owners[group] != "" && owners[group] != ownerSidecars })
	if i < 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, upstreamProbeTimeout)
	defer cancel()
	if _, err := k.DescribeGroups(ctx, groups[i]); err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("%s: group %s: the upstream cluster is not responding, so no group can be adopted: "+
			"no response within %v", k.label, phrase.Group(groups[i]), upstreamProbeTimeout)
	}
	return nil
}

// checkUpstreamGroup runs the adoption check against the configured or discovered upstream cluster.
func checkUpstreamGroup(
	ctx context.Context, c *subcommand.Invocation, sidecarClient *kafkaClient, group string,
) (*AdoptionStatus, error) {
	config, err := configWithUpstream(c)
	if err != nil {
		return nil, err
	}
	return checkAdoption(ctx, config, sidecarClient, group)
}

// describeUnusedGroup returns a notice about a group that is not among the known ones.
func describeUnusedGroup(
	ctx context.Context, c *subcommand.Invocation, sidecarClient *kafkaClient, group string, known []string,
) string {
	notice, suggestion := "group "+group+" has not been used through a sidecar yet", phrase.DidYouMean(group, known)
	if c.Command.Name != "adopt" {
		return notice + suggestion
	}
	status, err := checkUpstreamGroup(ctx, c, sidecarClient, group)
	if err != nil { // it may well have been used: during an outage, the list omits groups that upstream owns
		return "cannot check group " + group + " upstream: " + err.Error()
	}
	return notice + ". Ready to migrate? " + status.Verdict + suggestion
}

// printNewGroups lists the groups that would be created. For a single group it also suggests a similar existing name.
func printNewGroups(ctx context.Context, c *subcommand.Invocation, k *kafkaClient, newGroups []string) {
	switch len(newGroups) {
	case 0:
	case 1:
		listed, _, _ := k.listGroups(ctx, &skipped{}) // on error, there is just no suggestion
		others := slices.DeleteFunc(listed.Groups(), func(name string) bool { return slices.Contains(c.Args, name) })
		phrase.Fprintf(c.Stdout, "New group: %s does not exist at %s%s\n\n",
			phrase.Group(newGroups[0]), k.label, phrase.DidYouMean(newGroups[0], others))
	default:
		phrase.Fprintf(c.Stdout, "%d new groups: %s\n\n", len(newGroups), phrase.ShortList(newGroups, " and "))
	}
}
