package groups

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

// Some frameworks cannot simply lose a partition (quirks.Framework). The sidecars keep their members alive. This file
// fits a command to them, so that its plan says what will happen, and refuses one that cannot work.

// frameworkOf returns the framework of a group's members, or the zero value.
func frameworkOf(d *group.Description) quirks.Framework {
	return quirks.FrameworkOf(d.Protocol, d.Group, subscribedTopics(d))
}

// warnAboutFramework prints what else a seek or pause does to the members, or that this is not known.
func (p *progress) warnAboutFramework(d *group.Description, action group.Action) {
	if len(d.Members) == 0 {
		return
	}

	framework := frameworkOf(d)
	warning := framework.PauseWarning
	if action == group.SeekAction {
		warning = framework.SeekWarning
	}
	hasOwnAssignor := d.Type != group.ConsumerType && d.Protocol != ""

	switch {
	case warning != "":
		p.invocation.Warnf("%s is a %s group: %s\n", phrase.Group(p.group), framework.Name, warning)
	case hasOwnAssignor && !quirks.IsTestedAssignor(d.Protocol):
		p.invocation.Warnf("a %s is untested with the assignor %q, and can stop consumers that check "+
			"their assignment; try it on a test group first\n", action, d.Protocol)
	}
}

// fitToFramework adapts a pause or resume to the group's framework, or returns why it cannot work.
func (p *pauseChange) fitToFramework(ctx context.Context, d *group.Description) error {
	for _, t := range p.cmd.Targets {
		if p.cmd.Action == group.PauseAction && quirks.IsChangelog(d.Protocol, d.Group, t.Topic) {
			return offsets.ChangelogError(t.Topic)
		}
	}

	if framework := frameworkOf(d); framework.IsCopartitioned {
		return p.keepCopartitioned(ctx, d, framework.Name)
	}
	return nil
}

// pausesAfter returns the group's pauses once the command has been executed.
func (p *pauseChange) pausesAfter(d *group.Description) group.Pauses {
	return d.Control.Entries.With(&p.cmd, time.Now()).Rules(nil)
}

// keepCopartitioned extends the command to all the group's topics, if those would otherwise have different partitions.
func (p *pauseChange) keepCopartitioned(ctx context.Context, d *group.Description, framework string) error {
	if isWholeGroup := p.cmd.Targets[0].Topic == "" && len(p.cmd.Except) == 0; isWholeGroup {
		return nil
	}
	partitions, err := subscribedPartitions(ctx, p.client.Kafka, d)
	if err != nil {
		return err
	}
	if areCopartitioned(partitions, p.pausesAfter(d).Has) {
		return nil
	}

	if len(p.cmd.Except) > 0 {
		return fmt.Errorf("%s needs the same partitions in all the topics that it reads; name each in --except", framework)
	}

	var extended selection
	for _, topic := range subscribedTopics(d) {
		for _, t := range p.cmd.Targets {
			pausesOtherTopic := p.cmd.Action == group.PauseAction && t.Partition == group.AllPartitions && t.Topic != topic
			if !pausesOtherTopic && !anyCovers(extended, topic, t.Partition) {
				extended.add(topic, t.Partition)
			}
		}
	}
	p.cmd.Targets = extended

	if !areCopartitioned(partitions, p.pausesAfter(d).Has) {
		return fmt.Errorf("%s needs the same partitions in all the topics that it reads; "+
			"resume the whole group, and then pause what should stay paused", framework)
	}
	phrase.Fprintf(p.invocation.Stdout, "%s needs the same partitions in all its topics, so this applies to each.\n",
		framework)
	return nil
}

// areCopartitioned reports whether the topics that keep any of the partitions all keep the same ones.
func areCopartitioned(partitions []group.Partition, isWithheld func(group.Partition) bool) bool {
	keptIn := map[string]map[int32]bool{}
	keptAnywhere := map[int32]bool{}
	for _, p := range partitions {
		if isWithheld(p) {
			continue
		}
		if keptIn[p.Topic] == nil {
			keptIn[p.Topic] = map[int32]bool{}
		}
		keptIn[p.Topic][p.Index] = true
		keptAnywhere[p.Index] = true
	}

	for _, kept := range keptIn {
		if !maps.Equal(kept, keptAnywhere) {
			return false
		}
	}
	return true
}
