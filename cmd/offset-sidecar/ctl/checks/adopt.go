package checks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"
)

// errCheckFailed makes a failed adoption check exit with 1. The details have already been printed.
var errCheckFailed = errors.New("the group is not ready to be migrated")

// AdoptionStatus is the result of 'adopt --check': what would happen if a group's consumers switched to the sidecars.
type AdoptionStatus struct {
	Group   string `json:"group"`
	OK      bool   `json:"ok"`      // whether the group can be migrated
	Verdict string `json:"verdict"` // the reason, and what to do
	// Upstream is the version of the upstream cluster.
	Upstream string `json:"upstream"`
	// Sidecar is the version that the sidecar presents to clients, or "" if none is running.
	Sidecar string `json:"sidecar"`
	// Owner is the group's owner or migration state, or "" if the sidecars do not report one.
	Owner string `json:"home"`
	// Protocol is classic, consumer (KIP-848), share or streams, or "" if the group does not exist.
	Protocol string `json:"protocol"`

	Members     []remote.Member  `json:"members"`        // members of the upstream group
	MissingACLs []string         `json:"missing_rights"` // the permissions that the sidecars lack
	Positions   []PositionStatus `json:"positions"`      // the committed offsets on both sides

	ProtocolDisabled bool   `json:"-"` // --group-protocols excludes its protocol
	NotFound         bool   `json:"-"` // neither the upstream cluster nor the sidecars know the group
	Suggestion       string `json:"-"` // "did you mean" hint for that case
	DescribeDenied   bool   `json:"-"` // the group's Describe ACL is missing, so its offsets cannot be read

	upstreamAddrs string
	sidecarArgs   []string           // the flags with which a suggested command reaches the sidecar
	ownership     sidecars.Ownership // the value of Owner
	notServed     bool               // a sidecar is running, and does not know the group
	refusal       error              // why that sidecar would not adopt it
	relayDenied   bool               // the Read ACL is missing on the group, or on a topic that its members subscribe to
}

// PositionStatus compares a partition's committed offset upstream and in the sidecars. Null means no offset.
type PositionStatus struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Upstream  *int64 `json:"upstream"` // the committed offset in the upstream cluster
	Sidecar   *int64 `json:"sidecar"`  // the committed offset in the sidecars
}

// AdoptFlag is the --check flag of 'adopt'.
var AdoptFlag = []cli.Flag{&cli.StringFlag{
	Name:  "check",
	Usage: "check whether `GROUP` can be migrated, without changing anything; exits with 0 if it can",
}}

// AdoptCheck implements 'adopt --check'. It avoids requests that would make a sidecar import the group.
func AdoptCheck(c *subcommand.Invocation) error {
	group := c.String("check")
	if c.Bool("execute") || len(c.Args) > 0 {
		return exit.UsageError(fmt.Errorf("--check cannot be combined with --execute or other groups; "+
			"to migrate the group, run %s", adoptCommand(remote.AddressArgs(c), group)))
	}
	output, err := subcommand.OutputFormat(c, "table", "json")
	if err != nil {
		return err
	}
	config, err := ConfigWithUpstream(c)
	if err != nil {
		return err
	}
	ctx, stop := c.Interruptible()
	defer stop()
	sidecarClient, err := sidecars.Bootstrap(ctx, c)
	if err == nil {
		defer sidecarClient.Close()
	} else if c.String("bootstrap") != "" || c.IsSet("command-config") || errors.As(err, new(remote.LoginError)) {
		return err
	} // otherwise no sidecar is running yet
	status, err := Adoption(ctx, config, sidecarClient, group)
	if err != nil {
		return err
	}
	err = c.Show(output, status, status.write)
	if err == nil && !status.OK {
		err = errCheckFailed
	}
	return err
}

// Adoption determines whether a group can be migrated to the sidecars. sidecarClient may be nil.
func Adoption(
	ctx context.Context, config *settings.Config, sidecarClient *sidecars.Client, group string,
) (*AdoptionStatus, error) {
	seeds := strings.Join(config.Upstream.Seeds, ",")
	upstreamClient, err := remote.Connect(ctx, config.Net, "--upstream", seeds, config.Upstream.Security)
	if err != nil {
		return nil, fmt.Errorf("%w; %s", err, execHint)
	}
	defer upstreamClient.Close()
	status := &AdoptionStatus{
		Group: group, upstreamAddrs: seeds,
		Members: []remote.Member{}, MissingACLs: []string{}, Positions: []PositionStatus{},
	}
	if sidecarClient != nil {
		status.sidecarArgs = sidecarClient.Kafka.AddressArgs
	}
	if err := status.collect(ctx, upstreamClient, sidecarClient); err != nil {
		return nil, err
	}
	status.setVerdict(config.Mirror.Modes.Of(group))
	return status, nil
}

// collect fills in s from the upstream cluster and, unless sidecarClient is nil, from the sidecar.
func (s *AdoptionStatus) collect(
	ctx context.Context, upstreamClient *remote.Kafka, sidecarClient *sidecars.Client,
) (err error) {
	info, err := fetchBrokerInfo(ctx, upstreamClient)
	if err != nil {
		return err
	}
	s.Upstream = info.version()
	consumerProtocol := false
	if sidecarClient != nil {
		if info, err = fetchBrokerInfo(ctx, sidecarClient.Kafka); err != nil {
			return err
		}
		s.Sidecar, consumerProtocol = info.version(), info.consumerProtocol
	}
	listed, complete, err := upstreamClient.Groups(ctx, nil)
	if err != nil {
		return err
	}
	topics, err := s.checkGroupACLs(ctx, upstreamClient)
	if err != nil || s.DescribeDenied {
		return err
	}
	names := listed.Groups()
	upstream, sidecar := kadm.OffsetResponses{}, kadm.OffsetResponses{}
	if group, known := listed[s.Group]; known || !complete {
		group.Group = s.Group
		if kind := groupType(ctx, upstreamClient, s.Group); kind != "" {
			s.Protocol = kind
		}
		s.ProtocolDisabled = s.Protocol == "consumer" && sidecarClient != nil && !consumerProtocol
		members, err := upstreamClient.Members(ctx, group)
		if err != nil {
			return err
		}
		s.Members = append(s.Members, members...)
		if upstream, err = upstreamClient.CommittedOffsets(ctx, s.Group); err != nil {
			return err
		}
	} else {
		s.Protocol = ""
	}
	if sidecarClient != nil {
		listed, err := sidecarClient.Kafka.ListGroups(ctx)
		if err != nil {
			return sidecarClient.Kafka.WrapErr("listing groups", err)
		}
		names = append(names, listed.Groups()...)
		_, known := listed[s.Group]
		if known { // do not trigger an import of an unknown group
			if sidecar, err = sidecarClient.Kafka.CommittedOffsets(ctx, s.Group); err != nil {
				return err
			}
		}
		owners, err := sidecarClient.Owners(ctx, s.Group)
		// InvalidRequest only means that the group cannot migrate.
		if err != nil && !errors.Is(err, kerr.InvalidRequest) {
			return err
		}
		s.ownership = owners[s.Group]
		s.Owner = s.ownership.String()
		s.notServed, s.refusal = !known, err
	}
	s.Suggestion = phrase.DidYouMean(s.Group, names)
	s.compare(upstream, sidecar)
	return s.checkTopicACLs(ctx, upstreamClient, topics, upstream.Partitions().Topics())
}

// checkGroupACLs records missing ACLs on the group, and returns the topics that its members subscribe to.
func (s *AdoptionStatus) checkGroupACLs(ctx context.Context, upstreamClient *remote.Kafka) (topics []string, err error) {
	access := checkGroupAccess(ctx, upstreamClient, s.Group)
	switch {
	case access.requestErr != nil:
		return nil, upstreamClient.WrapErr("describing group "+s.Group, access.requestErr)
	case len(access.denied) > 0 && len(access.described) == 0:
		s.MissingACLs, s.DescribeDenied = append(s.MissingACLs, "to describe the group"), true
		return nil, nil
	case len(access.denied) > 0:
		s.MissingACLs, s.relayDenied = append(s.MissingACLs, "to read the group"), true
	}
	s.Protocol = string(api.ClassicGroup)
	for _, g := range access.described {
		if g.State == "Dead" || g.ErrorCode == kerr.GroupIDNotFound.Code {
			s.Protocol = string(api.ConsumerGroup)
		}
		if g.ProtocolType != "consumer" {
			continue
		}
		for _, m := range g.Members {
			var subscription kmsg.ConsumerMemberMetadata
			_ = subscription.ReadFrom(m.ProtocolMetadata) // a placeholder's is truncated after the topics
			topics = append(topics, subscription.Topics...)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(topics))), nil
}

// checkTopicACLs records the topics that lack a Read ACL.
func (s *AdoptionStatus) checkTopicACLs(
	ctx context.Context, upstreamClient *remote.Kafka, subscribed, committed []string,
) error {
	found, err := upstreamClient.DescribeTopics(kadm.WithAuthorizedOps(ctx), slices.Concat(subscribed, committed))
	if err != nil {
		return err
	}
	for _, topic := range unreadableTopics(found) {
		s.MissingACLs = append(s.MissingACLs, "to read the topic "+topic)
		s.relayDenied = s.relayDenied || slices.Contains(subscribed, topic)
	}
	return nil
}

func (s *AdoptionStatus) compare(upstream, sidecar kadm.OffsetResponses) {
	both := upstream.Partitions()
	both.Merge(sidecar.Partitions())
	for _, topic := range both.Sorted() {
		for _, partition := range topic.Partitions {
			position := PositionStatus{Topic: topic.Topic, Partition: partition}
			if o, exists := upstream.Lookup(topic.Topic, partition); exists {
				position.Upstream = &o.At
			}
			if o, exists := sidecar.Lookup(topic.Topic, partition); exists {
				position.Sidecar = &o.At
			}
			s.Positions = append(s.Positions, position)
		}
	}
}

// setVerdict sets OK and Verdict from the collected facts. mode is the locally configured mode. The owner that the
// sidecars report overrides it.
func (s *AdoptionStatus) setVerdict(mode ownership.Mode) {
	if s.Owner == ownership.Upstream.String() {
		mode = ownership.Passthrough
	} else if s.Owner != "" && mode == ownership.Passthrough {
		// The group was adopted, although the sidecars do not list it until it has members or offsets.
		mode, s.notServed = ownership.MirrorOffsets, false
	}
	s.OK, s.Verdict = s.verdict(mode)
	if s.OK && s.ProtocolDisabled && len(s.Members) == 0 {
		s.Verdict += "; consumers that connect through a sidecar need group.protocol=classic"
	}
}

// verdict reports whether the group can be migrated, and why. It sets NotFound if the group does not exist.
func (s *AdoptionStatus) verdict(mode ownership.Mode) (ok bool, text string) {
	upstream, local, differing := s.countOffsets()
	claimants, members := remote.ClaimingClusters(s.Members), phrase.Quantity(len(s.Members), "member")
	switch {
	case len(claimants) > 0 && s.refusal != nil:
		return false, "no: " + s.refusal.Error()
	case len(claimants) > 0 && s.notServed:
		return false, fmt.Sprintf("no: sidecar cluster %s has claimed the group, and these sidecars do not serve it; "+
			"connect its consumers to that cluster, or stop that cluster first", claimants[0])
	case len(claimants) > 0 && len(claimants) == len(s.Members):
		return true, fmt.Sprintf("yes: sidecar cluster %s has already claimed the group", claimants[0])
	case s.Group == "" && upstream > 0 && differing > 0:
		return false, "no: offsets of the empty group id are not imported automatically; " + s.importHint()
	case s.ownership.Home == ownership.Adopting.String():
		return true, "yes: the migration is already in progress: " + sidecars.DescribeOwner(s.ownership)
	case IsUpstreamOnly(s.Protocol):
		return false, "no: " + UpstreamOnlyReason(s.Protocol)
	case len(s.Members) > 0 && s.relayDenied && mode >= ownership.MirrorOffsets:
		return false, fmt.Sprintf("no: the sidecars need permission %s before they can relay the requests of its %s",
			strings.Join(s.MissingACLs, " and "), members)
	case len(s.Members) > 0 && s.refusal != nil && mode >= ownership.MirrorOffsets:
		return false, "no: " + s.refusal.Error()
	case len(s.Members) > 0 && mode == ownership.Passthrough,
		len(s.Members) > 0 && mode == ownership.MirrorOffsets && s.Protocol == group.ConsumerType:
		protocol := ""
		if s.ProtocolDisabled {
			protocol = ", each with group.protocol=classic"
		}
		return true, fmt.Sprintf("yes: its %s can switch to the sidecars one at a time "+
			"while the group keeps running%s; then run %s", members, protocol, adoptCommand(s.sidecarArgs, s.Group))
	case len(s.Members) > 0 && mode == ownership.MirrorOffsets:
		return true, fmt.Sprintf("yes: its %s can switch to the sidecars one at a time while the group keeps running; "+
			"the sidecars adopt it once all have", members)
	case len(s.Members) > 0:
		return false, fmt.Sprintf("not yet: the group has %s upstream, and the sidecars reject it until it is empty. "+
			"Stop all consumers and restart them with a sidecar as bootstrap.servers, "+
			"or use --upstream-offsets mirror for a rolling migration", members)
	case s.DescribeDenied:
		return false, "no: the sidecars need the Describe ACL on the group to import its offsets; " +
			"without them, consumers would start from auto.offset.reset"
	case local > 0 && differing > 0:
		return false, fmt.Sprintf("no: consumers would resume from the sidecars' existing offsets, "+
			"which differ from the upstream offsets in %s; %s", phrase.Quantity(differing, "partition"), s.importHint())
	case local > 0 && upstream < len(s.Positions):
		return true, "yes: consumers will resume from the sidecars' existing offsets; " +
			"the upstream cluster has none in " + phrase.Quantity(len(s.Positions)-upstream, "partition")
	case local > 0:
		return true, "yes: the sidecars already have the same offsets as the upstream cluster"
	case upstream == 0 && s.Protocol == "" && len(s.MissingACLs) == 0:
		s.NotFound = mode != ownership.Passthrough // in passthrough mode, a group can be adopted before its first use
		return false, "no: the upstream cluster has no such group" + cmp.Or(s.Suggestion, "; check the name.") +
			" A new group needs no migration: its consumers start from auto.offset.reset"
	case upstream == 0:
		return true, "yes: no committed offsets are visible upstream, so consumers will start from auto.offset.reset"
	case mode == ownership.Off:
		return false, "no: --upstream-offsets is off, so consumers would start from auto.offset.reset; " +
			s.importHint()
	}
	text = "yes: consumers will resume from their committed offsets in " + phrase.Quantity(upstream, "partition")
	if len(s.MissingACLs) > 0 {
		text += "; because of missing ACLs, new commits will not be mirrored upstream, and direct consumers may " +
			"be able to join the group"
	}
	return true, text
}

// countOffsets returns the number of partitions that have an upstream offset, that have an offset in the sidecars, and
// whose upstream offset differs from the sidecars' or is missing there.
func (s *AdoptionStatus) countOffsets() (upstream, local, differing int) {
	for _, p := range s.Positions {
		if p.Sidecar != nil {
			local++
		}
		if p.Upstream == nil {
			continue
		}
		upstream++
		if p.Sidecar == nil || *p.Sidecar != *p.Upstream {
			differing++
		}
	}
	return upstream, local, differing
}

// importHint suggests the command that imports the group's upstream offsets.
func (s *AdoptionStatus) importHint() string {
	command := phrase.NewCommand("groups", "import", "--from", s.upstreamAddrs, "--group", s.Group)
	return "to import the upstream offsets, run " + command.With(s.sidecarArgs...).With("--execute").Inline()
}

func adoptCommand(addressArgs []string, id string) string {
	return phrase.NewCommand("adopt").With(addressArgs...).With("--execute").ForGroups(id).Inline()
}

func (s *AdoptionStatus) write(w io.Writer) error {
	sidecar := "running, appears to clients as " + productName(s.Sidecar)
	switch s.Sidecar {
	case "":
		sidecar = "not reachable"
	case unknownVersion: // it hides some of the upstream's APIs
		sidecar = "running"
	}
	members := cmp.Or(remote.FormatMembers(s.Members), "none")
	if s.DescribeDenied {
		members = "unknown"
	}
	phrase.Fprintf(w, `%s: %s

upstream          %s
sidecar           %s
upstream members  %s
missing ACLs      %s
`, phrase.Group(s.Group), s.Verdict, productName(s.Upstream), sidecar,
		members, cmp.Or(strings.Join(s.MissingACLs, ", "), "none"))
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

// groupType returns the group's type in lower case, or "" if the cluster does not report it (before Kafka 3.8).
func groupType(ctx context.Context, k *remote.Kafka, group string) string {
	for _, shard := range k.Raw.RequestSharded(ctx, kmsg.NewPtrListGroupsRequest()) {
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

// IsUpstreamOnly reports whether only the upstream cluster can coordinate groups of a type.
func IsUpstreamOnly(groupType string) bool {
	return groupType == report.ReasonShare || groupType == report.ReasonStreams
}

// UpstreamOnlyReason explains why a group of the given type, share or streams, cannot be adopted.
func UpstreamOnlyReason(groupType string) string {
	return "only the upstream cluster can coordinate a " + groupType + " group; " +
		"its members can still connect through a sidecar"
}
