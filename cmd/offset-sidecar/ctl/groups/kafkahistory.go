package groups

import (
	"context"
	"errors"
	"fmt"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetslog"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/urfave/cli/v2"
)

// The values of --source.
const (
	sourceAuto     = "auto"
	sourceSidecars = "sidecars"
	sourceKafka    = "kafka"
	sourceBoth     = "both" // only in the output of 'groups history'
)

var sourceFlag = []cli.Flag{&cli.StringFlag{
	Name: "source", Value: sourceAuto,
	Usage: "the `HISTORY` to read: sidecars, kafka (its __consumer_offsets), " +
		"or auto, which also reads Kafka's if it has commits that the sidecars lack",
}}

// historyQuery selects the commits that 'groups undo' or 'groups history' reads.
type historyQuery struct {
	group  string
	topics selection
	source string
}

func parseHistoryQuery(c *subcommand.Invocation) (q historyQuery, err error) {
	q.source = c.String("source")
	if err := settings.OneOf(q.source, sourceAuto, sourceSidecars, sourceKafka); err != nil {
		return q, exit.UsageError(fmt.Errorf("--source %q: %w", q.source, err))
	}

	q.group, err = groupArg(c)
	if err != nil {
		return q, err
	}

	// A script may pass an empty --topic for the whole group.
	if c.String("topic") != "" {
		q.topics, err = parseSelection(c)
	}
	return q, err
}

func (q *historyQuery) selects(p group.Partition) bool { return q.topics.covers(p.Topic, p.Index) }

// fallsBackToKafka reports whether Kafka's history may stand in for the sidecars', which has failed with err. That is
// safe only if they do not know the group. After any other error, they may have commits that Kafka lacks.
func (q *historyQuery) fallsBackToKafka(err error) bool {
	return q.source != sourceSidecars && errors.As(err, new(remote.NoGroupError))
}

// sidecarHistory returns the sidecars' history, or nil if Kafka's is the only one to read.
func sidecarHistory(ctx context.Context, client *sidecars.Client, q *historyQuery) (*lag.CommitHistory, error) {
	s, err := client.Identify(ctx, q.group)
	switch {
	case err != nil || q.source == sourceKafka:
		return nil, err
	case client.ServesViews(s):
		return client.History(ctx, q.group)
	case q.source == sourceSidecars:
		return nil, client.NeedsSidecarError("--source sidecars")
	}
	return nil, nil
}

// errNotMirrored rules out Kafka's history: a group of the same name there may belong to another application.
var errNotMirrored = errors.New("the group is not mirrored (--upstream-offsets), so Kafka does not have its history")

// hasPrivateOffsets reports whether only the sidecars have a group's offsets. mode is its --upstream-offsets, if known,
// and local is the sidecars' history, or nil.
func hasPrivateOffsets(mode string, local *lag.CommitHistory) bool {
	if local != nil && local.Upstream {
		return false
	}
	return mode == ownership.Off.String() || mode == ownership.ImportOffsets.String()
}

// readKafkaHistory calls read with a group's partition of Kafka's own offsets topic. local is the sidecars'
// history, or nil.
func readKafkaHistory(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, q *historyQuery, local *lag.CommitHistory,
	read func(*offsetslog.Log) error,
) error {
	s, err := client.Identify(ctx, q.group)
	if err != nil {
		return err
	}
	switch {
	case s.Kind == sidecars.SidecarOnOldKafka:
		return fmt.Errorf("the sidecar at %s is in front of Kafka before 2.4, and cannot read Kafka's history; "+
			"set --bootstrap to a broker", client.Kafka.Label)
	case hasPrivateOffsets(s.Mode, local):
		return errNotMirrored
	case s.Outage && local != nil:
		return errors.New("cannot read Kafka's history: the upstream cluster is unreachable; " +
			"check 'offset-sidecar status'")
	}

	log, reader, err := openKafkaHistory(ctx, c, client.Kafka, s.Kind, q.group)
	if err != nil {
		return kafkaHistoryError(client.Kafka, err)
	}
	defer reader.Close()

	log.Progress = c.Progress("records of " + phrase.Partition(group.OffsetsTopic, log.Partition) + " read")
	if err := read(log); err != nil {
		return kafkaHistoryError(client.Kafka, err)
	}

	// The sidecars' own offsets may not have been mirrored yet, so they need not have left a trace.
	if local != nil && !local.Upstream {
		return nil
	}
	if err := checkTrace(ctx, client.Kafka, log, q.group); err != nil {
		return kafkaHistoryError(client.Kafka, err)
	}
	return nil
}

// openKafkaHistory opens a group's partition of Kafka's own offsets topic. The caller closes the client.
func openKafkaHistory(
	ctx context.Context, c *subcommand.Invocation, k *remote.Kafka, kind sidecars.Kind, id string,
) (*offsetslog.Log, *remote.Kafka, error) {
	// This client id makes a sidecar serve Kafka's offsets topic instead of its own.
	client, err := k.WithClientID(api.KafkaHistoryClientID)
	if err != nil {
		return nil, nil, err
	}
	log, err := offsetslog.Open(ctx, client.Raw, id)
	if err == nil {
		return log, client, nil
	}
	client.Close()

	if errors.Is(err, kerr.TopicAuthorizationFailed) && kind != sidecars.Broker {
		return openWithSidecarLogin(ctx, c, k, id)
	}
	return nil, nil, err
}

// openWithSidecarLogin is openKafkaHistory past the sidecar, which does not lend its login for that topic.
func openWithSidecarLogin(
	ctx context.Context, c *subcommand.Invocation, k *remote.Kafka, id string,
) (log *offsetslog.Log, _ *remote.Kafka, _ error) {
	direct, err := k.ConnectUpstream(ctx, c)
	if err != nil {
		return nil, nil, err
	}

	// The login may read the whole topic, but only for the sake of the groups that it may use.
	_, err = direct.CommittedOffsets(ctx, id)
	if !errors.Is(err, kerr.GroupAuthorizationFailed) {
		log, err = offsetslog.Open(ctx, direct.Raw, id)
	}
	if err != nil {
		direct.Close()
		return nil, nil, err
	}
	return log, direct, nil
}

// kafkaHistoryError wraps an error from reading Kafka's history, with the fix if one is known.
func kafkaHistoryError(k *remote.Kafka, err error) error {
	switch {
	case errors.Is(err, remote.ErrNoSidecarLogin):
		err = errors.New("access is denied, and a sidecar does not lend its login for that topic; " +
			"set --command-config to a login that has Read on the topic, or, if the sidecar's has, " +
			"run this command in the sidecar's container, or with its --upstream and --upstream-config in --config")
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		err = errors.New("access is denied; set --command-config to an administrator's login that has Read on that topic, " +
			"which shows the offsets of every group")
	case errors.Is(err, offsetslog.ErrHidden):
		err = fmt.Errorf("%w; on such a cluster, only sidecars can keep a history", err)
	}
	return k.WrapErr("cannot read Kafka's history in "+group.OffsetsTopic, err)
}

// checkTrace returns an error if a group has offsets, but the log has no commit of it. Compaction always keeps the
// last one, so this cannot be the group's history.
func checkTrace(ctx context.Context, k *remote.Kafka, log *offsetslog.Log, id string) error {
	if log.HasSeenGroup() {
		return nil
	}

	// A login may read the log without being allowed to fetch the offsets.
	committed, _ := k.CommittedOffsets(ctx, id)
	if len(committed) == 0 {
		return ctx.Err()
	}

	found, err := log.SearchGroup(ctx)
	if found || err != nil {
		return err
	}
	return fmt.Errorf("group %s has offsets, but its partition %d has no trace of it; "+
		"if this cluster stores offsets elsewhere, only sidecars can keep a history", phrase.Group(id), log.Partition)
}

func noKafkaHistoryError(ctx context.Context, k *remote.Kafka, id string) error {
	return fmt.Errorf("%s: group %s has no commits in Kafka's history%s",
		k.Label, phrase.Group(id), suggestGroup(ctx, k, id))
}
