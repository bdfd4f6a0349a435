package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/verb"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/router"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"
)

// errNotNow is the exit status of a check that ends with no; what is wrong has been said.
var errNotNow = errors.New("the group should not move as it is")

// AdoptionStatus is what 'adopt --check' finds of a group: what would happen if its consumers moved behind the sidecars.
type AdoptionStatus struct {
	Group     string           `json:"group"`
	OK        bool             `json:"ok"`
	Verdict   string           `json:"verdict"`
	Upstream  string           `json:"upstream"`             // its version
	Sidecar   string           `json:"sidecar"`              // the version it is to clients; "" if there is none yet
	Home      string           `json:"home"`                 // where the sidecars have the group; "" if they do not say
	ComesBack bool             `json:"comes_back,omitempty"` // it commits in transactions, so that it would not stay here
	Protocol  string           `json:"protocol"`             // classic, consumer (that of KIP-848), share or streams; "" if there is no such group
	Unserved  bool             `json:"-"`                    // the sidecars do not show that protocol (--group-protocols)
	Nowhere   bool             `json:"-"`                    // the upstream has no such group, and the sidecars no position of it
	Alike     string           `json:"-"`                    // then the question whether another was meant
	at        string           // the upstream's addresses
	Members   []member         `json:"members"` // at the upstream
	Missing   []string         `json:"missing_rights"`
	Positions []PositionStatus `json:"positions"`
}

// PositionStatus compares a partition's committed offset at the upstream and at the sidecars; null: there is none.
type PositionStatus struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Upstream  *int64 `json:"upstream"`
	Sidecar   *int64 `json:"sidecar"`
}

// CheckFlag has Adopt only ask.
var CheckFlag = []cli.Flag{&cli.StringFlag{Name: "check", Usage: "check whether `GROUP` can be migrated, without changing anything; exits with 0 if it can"}}

// Adopt is the verb. With --check it only asks, and a sidecar nothing that would have it take the group over.
func Adopt(c *verb.Line) error {
	group := c.String("check")
	if !c.IsSet("check") && len(c.Args) > 0 {
		return adoptFree(c)
	} else if !c.IsSet("check") {
		return move("here")(c) // which says what is missing
	}
	if c.Bool("execute") || len(c.Args) > 0 {
		return exit.Misuse(fmt.Errorf("--check GROUP only asks: leave it out to have groups adopted ('offset-sidecar adopt --execute %s')", phrase.LastWords(group)))
	}
	output, err := verb.OutputOf(c, "table", "json")
	if err != nil {
		return err
	}
	config, err := withUpstream(c)
	if err != nil {
		return err
	}
	ctx, stop := c.Interruptible()
	defer stop()
	here, err := bootstrap(ctx, c)
	if err == nil {
		defer here.Close()
	} else if c.String("bootstrap") != "" {
		return err
	} // else there is no sidecar yet
	status, err := checkAdoption(ctx, config, here, group)
	if err != nil {
		return err
	}
	err = c.Show(output, status, status.write)
	if err == nil && !status.OK {
		err = errNotNow
	}
	return err
}

// checkAdoption asks the upstream, and a sidecar if there is one, whether a group may move.
func checkAdoption(ctx context.Context, config *settings.Config, here *kafkaClient, group string) (*AdoptionStatus, error) {
	there, err := connect(ctx, "--upstream", strings.Join(config.Upstream.Seeds, ","), config.Upstream.Security)
	if err != nil {
		return nil, err
	}
	defer there.Close()
	status := &AdoptionStatus{Group: group, at: strings.Join(config.Upstream.Seeds, ","), Members: []member{}, Missing: []string{}, Positions: []PositionStatus{}}
	if err := status.ask(ctx, there, here); err != nil {
		return nil, err
	}
	status.judge(config.Mirror.Modes.Of(group))
	return status, nil
}

// ask collects the facts. here is nil where there is no sidecar.
func (s *AdoptionStatus) ask(ctx context.Context, there, here *kafkaClient) (err error) {
	info, err := there.brokerInfo(ctx)
	if err != nil {
		return err
	}
	s.Upstream = info.version()
	served := false
	if here != nil {
		if info, err = here.brokerInfo(ctx); err != nil {
			return err
		}
		s.Sidecar, served = info.version(), info.consumerProtocol
	}
	listed, complete, err := there.groups(ctx, &skipped{})
	if err != nil {
		return err
	}
	topics, err := s.askGroup(ctx, there)
	if err != nil || slices.Contains(s.Missing, "to describe the group") {
		return err
	}
	names := listed.Groups()
	upstream, sidecar := kadm.OffsetResponses{}, kadm.OffsetResponses{}
	if group, known := listed[s.Group]; known || !complete {
		group.Group = s.Group
		if kind := there.kind(ctx, s.Group); kind != "" {
			s.Protocol = kind
		}
		s.Unserved = s.Protocol == "consumer" && here != nil && !served
		members, err := there.members(ctx, group)
		if err != nil {
			return err
		}
		s.Members = append(s.Members, members...)
		if upstream, err = there.committed(ctx, s.Group); err != nil {
			return err
		}
	} else {
		s.Protocol = ""
	}
	if here != nil {
		listed, err := here.ListGroups(ctx)
		if err != nil {
			return here.failed("listing groups", err)
		}
		names = append(names, listed.Groups()...)
		if _, known := listed[s.Group]; known { // to ask for one that is not would have it taken over
			if sidecar, err = here.committed(ctx, s.Group); err != nil {
				return err
			}
		}
		homes, err := here.homes(ctx, "here", []string{s.Group}, true)
		if err != nil && !errors.Is(err, kerr.InvalidRequest) { // that one is about groups that cannot move
			return err
		}
		s.Home, s.ComesBack = homes[s.Group], here.comesBack(ctx, s.Group)
	}
	s.Alike = phrase.DidYouMean(s.Group, names)
	s.compare(upstream, sidecar)
	for topic := range upstream {
		topics = append(topics, topic)
	}
	return s.askTopics(ctx, there, topics)
}

// askGroup notes rights to the group that are missing, and gives the topics that its members read.
func (s *AdoptionStatus) askGroup(ctx context.Context, there *kafkaClient) (topics []string, err error) {
	described, err := there.DescribeGroups(ctx, s.Group)
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		s.Missing = append(s.Missing, "to describe the group")
		return nil, nil
	} else if err != nil {
		return nil, there.failed("describing "+s.Group, err)
	}
	group := described[s.Group]
	s.Protocol = string(mirror.ClassicGroup)
	if group.State == "Dead" || errors.Is(group.Err, kerr.GroupIDNotFound) {
		s.Protocol = "consumer"
	}
	if allowed := group.AuthorizedOperations; len(allowed) > 0 && !slices.Contains(allowed, kmsg.ACLOperationRead) {
		s.Missing = append(s.Missing, "to read the group")
	}
	return group.JoinTopics(), nil
}

// askTopics notes topics that may not be read.
func (s *AdoptionStatus) askTopics(ctx context.Context, there *kafkaClient, topics []string) error {
	found, err := there.topicsNamed(kadm.WithAuthorizedOps(ctx), topics)
	if err != nil {
		return err
	}
	for _, topic := range found.Sorted() {
		if errors.Is(topic.Err, kerr.TopicAuthorizationFailed) ||
			len(topic.AuthorizedOperations) > 0 && !slices.Contains(topic.AuthorizedOperations, kmsg.ACLOperationRead) {
			s.Missing = append(s.Missing, "to read the topic "+topic.Topic)
		}
	}
	return nil
}

func (s *AdoptionStatus) compare(upstream, sidecar kadm.OffsetResponses) {
	both := upstream.Partitions()
	both.Merge(sidecar.Partitions())
	for _, topic := range both.Sorted() {
		for _, partition := range topic.Partitions {
			position := PositionStatus{Topic: topic.Topic, Partition: partition}
			if o, there := upstream.Lookup(topic.Topic, partition); there {
				position.Upstream = &o.At
			}
			if o, there := sidecar.Lookup(topic.Topic, partition); there {
				position.Sidecar = &o.At
			}
			s.Positions = append(s.Positions, position)
		}
	}
}

// judge makes one sentence of the facts. mode is that of the settings here: where the sidecars have the group counts more.
func (s *AdoptionStatus) judge(mode mirror.Mode) {
	if s.Home == group.Upstream.String() {
		mode = mirror.Passthrough
	} else if s.Home != "" && mode == mirror.Passthrough {
		mode = mirror.MirrorOffsets
	}
	at, known, differ := 0, false, 0
	for _, p := range s.Positions {
		if p.Upstream != nil {
			at++
		}
		known = known || p.Sidecar != nil
		if p.Upstream != nil && (p.Sidecar == nil || *p.Sidecar != *p.Upstream) {
			differ++
		}
	}
	holders := placeholders(s.Members)
	switch {
	case len(holders) > 0 && len(holders) == len(s.Members):
		s.OK, s.Verdict = true, fmt.Sprintf("yes: the sidecars of the cluster %s hold the group already", holders[0])
	case s.Group == "" && at > 0 && differ > 0:
		s.Verdict = fmt.Sprintf("no: the sidecars do not take over the offsets of the group without a name; %s brings them those of the upstream", s.importing())
	case router.ParseOwnership(&s.Home).Home == group.Adopting.String():
		s.OK, s.Verdict = true, "yes: the sidecars are taking it over: "+s.Home
	case s.Protocol == "share" || s.Protocol == "streams":
		s.Verdict = fmt.Sprintf("no: it is a %s group, which only your Kafka can serve. It stays at home there, and its members may use a sidecar as they are", s.Protocol)
	case s.ComesBack:
		s.OK, s.Verdict = true, "yes, but there is no need: it commits in transactions, so it is at home at your Kafka, and its members may move behind the sidecars one by one; "+transactsCost
	case len(s.Members) > 0 && (mode == mirror.Passthrough || mode == mirror.MirrorOffsets && s.Protocol == group.ConsumerType):
		s.OK, s.Verdict = true, fmt.Sprintf("yes: its %s may move behind the sidecars one by one%s, and stay in the group; once all are there 'offset-sidecar adopt --execute %s' takes it over",
			phrase.Quantity(len(s.Members), "member"), map[bool]string{true: ", each with group.protocol=classic"}[s.Unserved], phrase.LastWords(s.Group))
	case len(s.Members) > 0:
		s.Verdict = fmt.Sprintf("not yet: it has %s at the upstream, and the sidecars refuse it until those have gone: stop them, then start them with a sidecar as their bootstrap.servers; "+
			"or move them one by one, with --upstream-offsets passthrough", phrase.Quantity(len(s.Members), "member"))
	case slices.Contains(s.Missing, "to describe the group"):
		s.Verdict = "no: without the right to describe the group its positions cannot be taken over, and its consumers would begin at their auto.offset.reset"
	case known && differ > 0:
		s.Verdict = fmt.Sprintf("no: the sidecars know the group, and go on from their own positions, of which %d differ; %s brings them those of the upstream", differ, s.importing())
	case known && at < len(s.Positions):
		s.OK, s.Verdict = true, fmt.Sprintf("yes: the sidecars know the group, and go on from their own positions; the upstream has none in %s", phrase.Quantity(len(s.Positions)-at, "partition"))
	case known:
		s.OK, s.Verdict = true, "yes: the sidecars know the group, and are where the upstream is"
	case at == 0 && s.Protocol == "" && len(s.Missing) == 0:
		s.Nowhere = mode != mirror.Passthrough // there a group may be adopted before its first consumer starts
		s.Verdict = "no: there is no such group at the upstream" + cmp.Or(s.Alike, ": is its name right?") + " One that is new has nothing to bring, and its consumers begin at their auto.offset.reset"
	case at == 0:
		s.OK, s.Verdict = true, "yes: it has committed nothing at the upstream that we may see, so its consumers begin at their auto.offset.reset"
	case mode == mirror.Off:
		s.Verdict = fmt.Sprintf("no: --upstream-offsets is off, so its consumers would begin at their auto.offset.reset; %s brings the sidecars the positions of the upstream", s.importing())
	default:
		s.OK, s.Verdict = true, fmt.Sprintf("yes: its consumers would go on where they were, in %s", phrase.Quantity(at, "partition"))
		if len(s.Missing) > 0 {
			s.Verdict += "; without all rights their positions would be kept by the sidecars alone"
		}
	}
	if s.OK && s.Unserved && len(s.Members) == 0 {
		s.Verdict += "; behind a sidecar they need group.protocol=classic"
	}
}

// importing is the command that has the sidecars take over the upstream's positions.
func (s *AdoptionStatus) importing() string {
	return fmt.Sprintf("'offset-sidecar groups import --from %s --group %s --execute'", s.at, phrase.Quoted(s.Group))
}

func (s *AdoptionStatus) write(w io.Writer) error {
	sidecar := "as " + productName(s.Sidecar)
	switch s.Sidecar {
	case "":
		sidecar = "none answers yet"
	case unknownVersion: // it hides some of the upstream's APIs
		sidecar = "running"
	}
	phrase.Fprintf(w, "%s: %s\n\nupstream        %s\nsidecar         %s\nmembers there   %s\nmissing rights  %s\n", phrase.Group(s.Group), s.Verdict, productName(s.Upstream),
		sidecar, cmp.Or(nameMembers(s.Members), "none"), cmp.Or(strings.Join(s.Missing, ", "), "none"))
	if len(s.Positions) == 0 {
		return nil
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "\nTOPIC\tPARTITION\tUPSTREAM\tSIDECAR")
	text := func(offset *int64) string {
		if offset == nil {
			return "-"
		}
		return fmt.Sprint(*offset)
	}
	for _, p := range s.Positions {
		phrase.Fprintf(t, "%s\t%d\t%s\t%s\n", p.Topic, p.Partition, text(p.Upstream), text(p.Sidecar))
	}
	return t.Flush()
}

// kind says what a group is, where the Kafka tells (3.8 and later).
func (k *kafkaClient) kind(ctx context.Context, group string) string {
	for _, shard := range k.raw.RequestSharded(ctx, kmsg.NewPtrListGroupsRequest()) {
		listed, _ := shard.Resp.(*kmsg.ListGroupsResponse)
		if shard.Err != nil || listed == nil {
			continue
		}
		for _, g := range listed.Groups {
			if g.Group == group {
				return strings.ToLower(g.GroupType)
			}
		}
	}
	return ""
}
