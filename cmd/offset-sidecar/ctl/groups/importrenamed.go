package groups

import (
	"context"
	"errors"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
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
		if hint := offsets.RenamedCopyHint(topic, added); hint != "" {
			skips.Add("topic "+topic, errors.New(hint))
		}
	}
}
