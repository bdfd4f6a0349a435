package ctl

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/verb"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/text/unicode/norm"
)

const (
	commitAtOnce = 1000      // positions of a group
	commitBytes  = 256 << 10 // and metadata: Kafka keeps them in one batch
	askOffsetsIn = 8 * time.Second
)

// change is a position and what there was before it.
type change struct {
	position
	before int64 // -1: none
	inUse  bool  // the group has members, so it cannot be made
}

// differs says whether a group is elsewhere than it should be. Without metadata it may have any.
func (p *position) differs(committed kadm.OffsetResponses) (now int64, differs bool) {
	found, there := committed.Lookup(p.Topic, p.Partition)
	if !there {
		found.At = -1
	}
	return found.At, found.At != p.Offset || p.Metadata != "" && found.Metadata != p.Metadata
}

// commitAll commits positions with --execute, and reads them back; else it says what would change. What cannot be done is added to left,
// and told. Copied says that the positions were found elsewhere, so that they may be of other topics with the same names.
func commitAll(ctx context.Context, c *verb.Line, kafka *kafkaClient, wanted []position, copied bool, left *skipped) error {
	wanted, err := kafka.possible(ctx, wanted, copied, left)
	if err != nil {
		return err
	}
	changes, same, made, err := kafka.compare(ctx, wanted, left, c.Stderr, c.Progress("groups compared"))
	if err != nil {
		return err
	}
	sayNew(ctx, c, kafka, made)
	possible := slices.DeleteFunc(slices.Clone(changes), func(c change) bool { return c.inUse })
	if !c.Bool("execute") || len(possible) == 0 {
		writeChanges(c.Stdout, changes) // it may be worth stopping the consumers
		held := ""
		if n := len(changes) - len(possible); n > 0 {
			held = fmt.Sprintf(", %d in groups that are in use", n)
		}
		phrase.Fprintf(c.Stdout, "%s to change%s, %d already as requested. Nothing was changed%s.\n", phrase.Quantity(len(possible), "position"), held, same,
			map[bool]string{true: "; --execute does it"}[len(possible) > 0])
		return left.err(len(possible)+same > 0)
	}
	done, err := kafka.commit(ctx, possible, byGroup(wanted), left, c.Progress("groups committed"))
	writeChanges(c.Stdout, done)
	phrase.Fprintf(c.Stdout, "%s changed and read back, %d already as requested.\n", phrase.Quantity(len(done), "position"), same)
	if err != nil {
		return fmt.Errorf("after %d of %s: %w", len(done), phrase.Quantity(len(possible), "position"), err)
	}
	return left.err(len(done)+same > 0)
}

// offsetsOf gives the offsets that list asks for. A partition that does not tell keeps back none but its own.
func (k *kafkaClient) offsetsOf(ctx context.Context, list func(*kadm.Client, context.Context, ...string) (kadm.ListedOffsets, error), topics ...string) (func(topic string, partition int32) (int64, error), error) {
	ctx, cancel := context.WithTimeout(ctx, askOffsetsIn)
	defer cancel()
	found, err := list(k.Client, ctx, topics...)
	silent := map[string]error{}
	if shards := (*kadm.ShardErrors)(nil); errors.As(err, &shards) {
		for _, s := range shards.Errs {
			asked, _ := s.Req.(*kmsg.ListOffsetsRequest)
			if asked == nil {
				continue
			}
			for _, t := range asked.Topics {
				for _, p := range t.Partitions {
					silent[phrase.Partition(t.Topic, p.Partition)] = s.Err
				}
			}
		}
	} else if err != nil {
		return nil, k.failed("looking for offsets", err)
	}
	return func(topic string, partition int32) (int64, error) {
		o, there := found.Lookup(topic, partition)
		if !there {
			o.Err = cmp.Or(silent[phrase.Partition(topic, partition)], found[topic][-1].Err, error(kerr.UnknownTopicOrPartition))
		}
		switch {
		case errors.Is(o.Err, kerr.LeaderNotAvailable):
			o.Err = errors.New("no broker leads it now, so where its log begins and ends is not known: is one down?")
		case o.Err != nil && !errors.As(o.Err, new(*kerr.Error)):
			o.Err = fmt.Errorf("its broker does not answer (%w)", o.Err)
		}
		return o.Offset, o.Err
	}, nil
}

// possible leaves out positions that cannot be: in partitions that there are not, or beyond the end of one. In a copy of a topic the
// offsets are others, so then none of it is taken.
func (k *kafkaClient) possible(ctx context.Context, all []position, copied bool, left *skipped) ([]position, error) {
	topics, err := k.topics(ctx, all)
	if err != nil {
		return nil, err
	}
	var found []string
	for name, topic := range topics {
		if topic.Err == nil {
			found = append(found, name)
		}
	}
	beyond := func(position) bool { return false }
	other := map[string]string{} // topics, and the sentence why
	if len(found) > 0 {
		end, err := k.offsetsOf(ctx, (*kadm.Client).ListEndOffsets, found...)
		if err != nil {
			return nil, err
		}
		beyond = func(p position) bool {
			end, err := end(p.Topic, p.Partition)
			if err != nil || p.Offset <= end { // where a log without a leader ends is not known
				return false
			}
			if other[p.Topic] == "" || !copied {
				whose := ""
				if copied { // it is the reason for the topic's other positions, too
					whose = " of " + phrase.Group(p.Group)
					if p.at != "" {
						whose += " (" + p.at + ")"
					}
				}
				other[p.Topic] = fmt.Sprintf("offset %d%s is beyond the end of %s, which is %d", p.Offset, whose, phrase.Partition(p.Topic, p.Partition), end)
			}
			return true
		}
	}
	if copied {
		for _, p := range all {
			beyond(p)
		}
	}
	meant := map[string]string{} // by the names that a file has of topics that there are not
	for _, p := range all {
		if _, asked := meant[p.Topic]; !asked && p.at != "" && errors.Is(topics[p.Topic].Err, kerr.UnknownTopicOrPartition) {
			meant[p.Topic] = k.otherTopic(ctx, p.Topic)
		}
	}
	return slices.DeleteFunc(all, func(p position) bool {
		topic := topics[p.Topic]
		_, there := topic.Partitions[p.Partition]
		switch {
		case topic.Err != nil && !errors.Is(topic.Err, kerr.UnknownTopicOrPartition):
			left.partition(p, "%v", topic.Err)
		case !there:
			left.partition(p, "there is no such partition at %s%s", k.name, meant[p.Topic])
		case p.topicID != nil && topic.ID != (kadm.TopicID{}) && !bytes.Equal(p.topicID, topic.ID[:]):
			left.partition(p, "the topic was made anew")
		case copied && other[p.Topic] != "":
			left.partition(p, "%s: are these offsets of another Kafka, or was the topic made anew?", other[p.Topic])
		case !copied && beyond(p):
			left.partition(p, "%s", other[p.Topic])
		default:
			return false
		}
		return true
	}), nil
}

// compare gives what would change, how many positions are as they should be, and the groups that would be made. Groups that have members
// are left: Kafka would not let them be moved either.
func (k *kafkaClient) compare(ctx context.Context, wanted []position, left *skipped, say io.Writer, progress func(done, of int)) (changes []change, same int, made []string, err error) {
	listed, complete, err := k.groups(ctx, &skipped{})
	if err != nil {
		return nil, 0, nil, err
	}
	groups, alike := byGroup(wanted), map[string]string{}
	for name := range listed {
		alike[inPrint(name)] = name
	}
	err = eachGroup(ctx, slices.Sorted(maps.Keys(groups)), left, progress, func(name string) error {
		group, there := listed[name]
		if !there && !complete { // it may be at a broker that is silent
			group.Group, there = name, true
		}
		var members []member
		if there {
			var err error
			if members, err = k.members(ctx, group); err != nil {
				return err
			}
		}
		committed, err := k.committed(ctx, name) // of a group that a sidecar does not list it gives those in its Kafka
		if err != nil {
			return err
		}
		switch other := alike[inPrint(name)]; {
		case there || len(committed) > 0:
		case other != "":
			phrase.Fprintf(say, "%s is new: the group %s that there is has other letters, or letters of other bytes\n", name, other)
		default:
			made = append(made, name)
		}
		before := len(changes)
		for _, p := range groups[name] {
			switch now, differs := p.differs(committed); {
			case !differs:
				same++
			case p.barred != nil:
				left.partition(p, "%v", p.barred)
			default:
				changes = append(changes, change{p, now, len(members) > 0})
			}
		}
		if len(members) > 0 && len(changes) > before {
			left.add(phrase.Group(name), k.whyInUse(name, members))
		}
		return nil
	})
	return changes, same, made, err
}

// inPrint is the same for names that a reader may take for one: in capitals or not, with accents as characters of their own or not.
func inPrint(name string) string { return strings.ToLower(norm.NFC.String(name)) }

// commit makes the changes, group by group, and compares each with all that is wanted of it. It gives those that were made.
func (k *kafkaClient) commit(ctx context.Context, changes []change, wanted map[string][]position, left *skipped, progress func(done, of int)) (done []change, err error) {
	groups := map[string][]change{}
	for _, c := range changes {
		groups[c.Group] = append(groups[c.Group], c)
	}
	err = eachGroup(ctx, slices.Sorted(maps.Keys(groups)), left, progress, func(name string) error {
		refused := map[string]bool{} // places
		var failed error
		for next := groups[name]; len(next) > 0 && failed == nil; {
			n := 0
			n, failed = k.commitSome(ctx, name, next, func(p position, why error) {
				refused[phrase.Partition(p.Topic, p.Partition)] = true
				left.partition(p, "%v", why)
			})
			next = next[n:]
		}
		committed, err := k.committed(ctx, name)
		if err != nil {
			return cmp.Or(failed, err)
		}
		for _, p := range wanted[name] {
			if now, differs := p.differs(committed); differs && failed == nil && p.barred == nil && !refused[phrase.Partition(p.Topic, p.Partition)] {
				left.partition(p, "%s was read back, not %d: somebody else commits, too", offsetText(now), p.Offset)
			}
		}
		for _, c := range groups[name] {
			if _, differs := c.differs(committed); !differs {
				done = append(done, c)
			}
		}
		return failed
	})
	return done, err
}

// commitSome commits the first of a group's changes, and says how many. Refuse is told of single positions that Kafka does not take.
func (k *kafkaClient) commitSome(ctx context.Context, group string, changes []change, refuse func(position, error)) (n int, err error) {
	offsets, size := kadm.Offsets{}, 0
	for ; n < min(len(changes), commitAtOnce) && size < commitBytes; n++ {
		c := &changes[n]
		size += len(c.Metadata)
		// Without the leader's epoch, as Kafka's own tool does it: of another Kafka it would be wrong.
		offsets.Add(kadm.Offset{Topic: c.Topic, Partition: c.Partition, At: c.Offset, LeaderEpoch: -1, Metadata: c.Metadata})
	}
	answers, err := k.CommitOffsets(ctx, group, offsets)
	if err != nil {
		return 0, k.failed("committing", err)
	}
	failed := 0
	answers.EachError(func(o kadm.OffsetResponse) { failed, err = failed+1, o.Err })
	switch {
	case errors.Is(err, kerr.UnknownMemberID):
		return 0, errors.New("it has members now: stop its consumers first")
	case errors.Is(err, kerr.CoordinatorNotAvailable):
		return 0, fmt.Errorf("%w A sidecar answers so for a group that has members in its Kafka: 'offset-sidecar adopt --check %s' tells", k.failed("committing", err), phrase.Quoted(group))
	case failed == n:
		return 0, k.failed("committing", err)
	}
	for _, c := range changes[:n] {
		if answer, _ := answers.Lookup(c.Topic, c.Partition); answer.Err != nil {
			refuse(c.position, answer.Err)
		}
	}
	return n, nil
}

func writeChanges(w io.Writer, changes []change) {
	if len(changes) == 0 {
		return
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "GROUP\tTOPIC\tPARTITION\tFROM\tTO")
	for _, c := range changes {
		phrase.Fprintf(t, "%s\t%s\t%d\t%s\t%s\n", phrase.Group(c.Group), c.Topic, c.Partition, offsetText(c.before), offsetText(c.Offset))
	}
	_ = t.Flush()
	fmt.Fprintln(w)
}

// offsetText is an offset in a table; below 0 there is none.
func offsetText(offset int64) string {
	if offset < 0 {
		return "-"
	}
	return fmt.Sprint(offset)
}
