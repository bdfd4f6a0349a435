package groups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
)

// By default, MirrorMaker 2 and MSK Replicator call the copy of a topic ALIAS.TOPIC. A name does not prove that a topic
// is a copy, so an import only points it out.

// explainRenamedTopics adds a reason to skips for each refused topic that seems to have a renamed copy.
// The target may have the old name too, because a client has created that topic.
func explainRenamedTopics(ctx context.Context, target, source *remote.Kafka, refused []string, skips *skipped) {
	if len(refused) == 0 {
		return
	}

	// A name that both clusters have is not the work of a copier.
	added := userTopics(ctx, target)
	for name := range userTopics(ctx, source) {
		delete(added, name)
	}

	for _, topic := range refused {
		if hint := renamedCopyHint(topic, added); hint != "" {
			skips.add("topic "+topic, errors.New(hint))
		}
	}
}

// renamedCopyHint says what to do if one of candidates has the name of a copy of topic. Otherwise it returns "".
func renamedCopyHint(topic string, candidates kadm.TopicDetails) string {
	copies := slices.DeleteFunc(candidates.Names(), func(name string) bool { return !strings.HasSuffix(name, "."+topic) })
	if len(copies) == 0 {
		return ""
	}

	// The shortest name has the fewest prefixes. In a.b.t, the copied topic is probably b.t.
	copied := slices.MinFunc(copies, func(a, b string) int { return len(a) - len(b) })
	return fmt.Sprintf("%[1]s may be its copy, because MirrorMaker 2 and MSK Replicator rename topics by default. "+
		"Copy it under its own name (MirrorMaker 2: "+
		"replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy; "+
		"MSK Replicator: identical topic names), and import again. Or subscribe the consumers to %[1]s, and run "+
		"'groups seek GROUP --topic %[1]s --to TIME' with a time before the oldest record that they have not read",
		phrase.Escape(copied))
}
