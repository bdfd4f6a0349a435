package groups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
)

// By default, MirrorMaker 2 and MSK Replicator call the copy of a topic ALIAS.TOPIC. A name does not prove that a topic
// is a copy, so an import only points it out.

// explainRenamedTopics adds a reason to skips for each refused topic that seems to have a renamed copy.
// The target may have the old name too, because a client has created that topic.
func explainRenamedTopics(ctx context.Context, target, source *remote.Kafka, refused []string, skips *offsets.Skipped) {
	if len(refused) == 0 {
		return
	}

	// A name that both clusters have is not the work of a copier.
	added := target.UserTopics(ctx)
	for name := range source.UserTopics(ctx) {
		delete(added, name)
	}

	for _, topic := range refused {
		if hint := renamedCopyHint(topic, added); hint != "" {
			skips.Add("topic "+topic, errors.New(hint))
		}
	}
}

// renamedCopyHint says what to do if one of candidates has the name of a copy of topic. Otherwise it returns "".
func renamedCopyHint(topic string, candidates kadm.TopicDetails) string {
	copies := slices.DeleteFunc(candidates.Names(), func(name string) bool { return !strings.HasSuffix(name, "."+topic) })
	if len(copies) == 0 {
		return ""
	}

	// Several copies may come from several clusters, and only the user knows which is which.
	subject, copied := phrase.Escape(copies[0]), phrase.Escape(copies[0])
	if len(copies) > 1 {
		subject, copied = "one of "+phrase.ShortList(copies, " and "), "COPY"
	}
	return fmt.Sprintf("%s may be its copy, because MirrorMaker 2 and MSK Replicator rename topics by default. "+
		"Copy it under its own name (MirrorMaker 2: "+
		"replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy; "+
		"MSK Replicator: identical topic names), and import again. Or subscribe the consumers to the copy, and run "+
		"'groups seek GROUP --topic %s --to TIME' with a time before the oldest record that they have not read",
		subject, copied)
}
