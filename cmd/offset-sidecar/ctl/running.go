package ctl

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/status"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/verb"
	"github.com/offset-sidecar/offset-sidecar/phrase"
)

// A command that is given less asks the running sidecar, which knows where its Kafka is, and which groups there are.

// withUpstream is config for a verb that asks the upstream itself. If it is not given, the running sidecar is asked for it.
func withUpstream(c *verb.Line) (*settings.Config, error) {
	config, err := c.Config("run")
	if err != nil || len(config.Upstream.Seeds) > 0 {
		return config, err
	}
	running, err := runningSource(config.Admin.Admin)
	if err != nil {
		return nil, exit.Misuse(fmt.Errorf("--upstream HOST:PORT is missing, and no sidecar that knows it answers at --admin %s: %w", config.Admin.Admin, err))
	}
	return c.Config("run", running)
}

// runningSource has what a running sidecar was told of its upstream.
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

// adoptFree adopts groups, but for those that are not free.
func adoptFree(c *verb.Line) error {
	free, err := freeOnes(c)
	if err != nil {
		return err
	}
	if len(free) == len(c.Args) {
		return move("here")(c)
	}
	if c.Args = free; len(free) == 0 {
		return errNotNow
	}
	return cmp.Or(move("here")(c), exit.Partly(errNotNow))
}

// freeOnes leaves out groups that nobody has used through a sidecar yet and that have members at the upstream, or that there are not: they are
// not here, whatever their home is to be. It says why.
func freeOnes(c *verb.Line) (free []string, err error) {
	ctx, here, done, err := connected(c) // until it returns: the next signal is for the move
	if err != nil {
		return nil, err
	}
	defer done()
	listed, complete, err := here.groups(ctx, &skipped{})
	if err != nil {
		return nil, err
	}
	for _, group := range c.Args {
		if _, used := listed[group]; !used && group != "" { // of which move tells
			if status, err := whatIsThere(ctx, c, here, group); err == nil && !status.OK && (len(status.Members) > 0 || status.Nowhere && complete) {
				phrase.Fprintf(c.Stderr, "%s: %s\n", group, status.Verdict)
				continue
			}
		}
		free = append(free, group)
	}
	return free, nil
}

// whatIsThere asks the upstream for a group, wherever that is.
func whatIsThere(ctx context.Context, c *verb.Line, here *kafkaClient, group string) (*AdoptionStatus, error) {
	config, err := withUpstream(c)
	if err != nil {
		return nil, err
	}
	return checkAdoption(ctx, config, here, group)
}

// sayUnused says what there is of a group that nobody has used through a sidecar yet.
func sayUnused(ctx context.Context, c *verb.Line, here *kafkaClient, group string) string {
	said := "nobody has used the group " + group + " through a sidecar yet"
	if c.Command.Name != "adopt" {
		return said
	}
	status, err := whatIsThere(ctx, c, here, group)
	if err != nil {
		return said + "; what your Kafka has of it could not be found out: " + err.Error()
	}
	return said + ". May it move? " + status.Verdict
}

// sayNew tells which groups are about to be made, and of a single one what it may be mistyped for.
func sayNew(ctx context.Context, c *verb.Line, k *kafkaClient, made []string) {
	switch len(made) {
	case 0:
	case 1:
		listed, _, _ := k.groups(ctx, &skipped{}) // without them there is no guess
		others := slices.DeleteFunc(listed.Groups(), func(name string) bool { return slices.Contains(c.Args, name) })
		phrase.Fprintf(c.Stdout, "%s is new: %s has no group of that name%s\n\n", phrase.Group(made[0]), k.name, phrase.DidYouMean(made[0], others))
	default:
		phrase.Fprintf(c.Stdout, "%d groups are new: %s\n\n", len(made), phrase.Some(made, " and "))
	}
}
