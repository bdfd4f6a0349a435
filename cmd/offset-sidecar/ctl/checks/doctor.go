package checks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/identify"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	lowDiskBytes   = 1 << 30         // warn below this much free space
	maxClockSkew   = 5 * time.Second // warn at this clock difference
	maxProbedAddrs = 20              // brokers, or addresses of one --join name, to probe at a time
)

// errChecksFailed makes 'doctor' exit with 1. The findings have already been printed.
var errChecksFailed = errors.New("one or more checks failed")

// Finding is one line of output of 'offset-sidecar doctor'.
type Finding struct {
	Check  string `json:"check"`         // what was checked
	Result string `json:"result"`        // ok, warn or fail
	Text   string `json:"text"`          // what was found
	Fix    string `json:"fix,omitempty"` // what to do about it
}

// Diagnosis is the complete result of 'offset-sidecar doctor'.
type Diagnosis struct {
	OK       bool      `json:"ok"`       // whether no check has failed
	Findings []Finding `json:"findings"` // the result of each check
}

// doctor checks the prerequisites of a sidecar with a given configuration, whether or not it is running.
type doctor struct {
	config        *settings.Config
	groups        []string        // --group
	upstreamArgs  []string        // the flags with which a suggested command finds the same upstream cluster
	sidecarStatus *status.Sidecar // of the sidecar at --admin, nil if there is none
	kafka         *remote.Kafka   // nil if the upstream cluster is unreachable

	brokers   brokerInfo
	statusErr error // why running is nil
	Diagnosis
}

func (d *doctor) addFinding(check, result, fix, format string, args ...any) {
	d.OK = d.OK && result != "fail"
	d.Findings = append(d.Findings, Finding{check, result, fmt.Sprintf(format, args...), fix})
}
func (d *doctor) ok(check, format string, args ...any) {
	d.addFinding(check, "ok", "", format, args...)
}
func (d *doctor) warn(check, fix, format string, args ...any) {
	d.addFinding(check, "warn", fix, format, args...)
}
func (d *doctor) fail(check, fix, format string, args ...any) {
	d.addFinding(check, "fail", fix, format, args...)
}

// Doctor implements 'doctor'. It changes nothing.
func Doctor(c *subcommand.Invocation) error {
	output, err := subcommand.OutputFormat(c, "table", "json")
	if err != nil {
		return err
	}
	config, err := c.Config("run")
	if err != nil {
		return err
	}
	if err := c.CheckVariables(); err != nil {
		return exit.UsageError(err)
	}
	d := &doctor{config: config, groups: c.StringSlice("group"), Diagnosis: Diagnosis{OK: true}}
	d.upstreamArgs = remote.SetFlags(c, "config", "upstream", "upstream-config", "admin")
	d.sidecarStatus, d.statusErr = fetchStatus(config.Net, config.Admin.Admin)
	s := d.sidecarStatus
	if s != nil && c.String("config") == "" && (!config.IsSet("cluster") || config.Cluster == s.Cluster) {
		// Use the running sidecar's settings: a shell in its container does not know its flags.
		if complete, err := c.Config("run", settingsOf(s)); err == nil {
			d.config = complete
		} else {
			d.warn("settings", "run doctor on the sidecar's host or in its container, as the same user",
				"cannot use the running sidecar's settings: %v", err)
		}
	}
	ctx, stop := c.Interruptible()
	defer stop()
	d.runChecks(ctx)
	if pod, _ := c.Lookup("POD_NAME"); !d.OK && s != nil && s.Pod != "" && pod == "" {
		d.warn("settings", execHint, "these checks used the local network and disk, but the sidecar runs in %s", s.Pod)
	}
	err = c.Show(output, d.Diagnosis, d.write)
	if err == nil && !d.OK {
		err = errChecksFailed
	}
	return err
}

func (d *Diagnosis) write(w io.Writer) error {
	for _, f := range d.Findings {
		phrase.Fprintf(w, "%-4s  %-9s  %s\n", f.Result, f.Check, f.Text)
		if f.Fix != "" {
			phrase.Fprintf(w, "%17s  → %s\n", "", f.Fix)
		}
	}
	return nil
}

func (d *doctor) runChecks(ctx context.Context) {
	d.checkSidecar()
	if isDev(d.sidecarStatus) && !d.config.IsSet("upstream") {
		d.ok("settings", "the sidecar runs in dev mode with an embedded broker; nothing else to check")
		return
	}
	if err := d.config.Validate(true); err != nil {
		d.fail("settings", "", "%v", err)
	} else {
		d.ok("settings", "valid%s", d.settingsOriginNote())
	}
	if d.config.ExposesLogin() && d.config.IsSet("client-acls") {
		d.warn("settings", settings.ExposedLoginHint,
			"--listen %s is not on loopback: anyone who can connect uses the sidecar's upstream login",
			d.config.Proxy.Listen)
	}
	if d.config.AdvertisesLocalhost() {
		d.ok("settings", "this host has only IPv6, so set bootstrap.servers to localhost:%s; "+
			"librdkafka cannot use 127.0.0.1 here", settings.PortOf(d.config.Proxy.Listen))
	}
	if d.checkLogin(ctx) {
		d.checkUpstream(ctx)
	}
	if d.kafka != nil {
		defer d.kafka.Close()
		d.checkBrokers(ctx)
		d.checkTopics(ctx)
		d.checkGroups(ctx)
		d.checkElections(ctx)
		d.checkPauses(ctx)
		d.checkClock(ctx)
	}
	d.checkDisk()
	d.checkPorts()
	d.checkPeers(ctx)
}

// settingsOriginNote returns a message suffix that lists the settings taken from the running sidecar.
func (d *doctor) settingsOriginNote() string {
	var taken []string
	for i := range settings.All {
		if name := settings.All[i].Name; d.config.Origins[name].From == originRunningSidecar {
			taken = append(taken, "--"+name)
		}
	}
	if len(taken) == 0 {
		return "; see 'offset-sidecar config print'"
	}
	return "; taken from " + originRunningSidecar + ": " + strings.Join(taken, " ")
}

// checkSidecar reports on the local sidecar, if one is running.
func (d *doctor) checkSidecar() {
	addr, s := d.config.Admin.Admin, d.sidecarStatus
	switch {
	case addr == "" || settings.PortOf(addr) == "0":
		d.warn("sidecar", "", "cannot check for a running sidecar: --admin is %s", cmp.Or(addr, "off"))
		return
	case s == nil && os.IsTimeout(d.statusErr):
		d.fail("sidecar", "check whether the process on that port is stopped or overloaded",
			"the request to --admin %s timed out", addr)
		return
	case s == nil:
		d.ok("sidecar", "not running at --admin %s", addr)
		return
	case s.Cluster != d.config.Cluster:
		d.warn("sidecar", "run doctor with that sidecar's settings, or choose other ports for this one",
			"the sidecar at --admin %s belongs to cluster %s, not %s", addr, s.Cluster, d.config.Cluster)
	case s.ActiveNode == "" && !s.Active:
		d.fail("sidecar", "see 'offset-sidecar members'", "running: %s", s.Summary)
	case status.MachineNote(s.Members) != "":
		d.warn("sidecar", "'offset-sidecar members' shows each voter's machine; on Kubernetes, delete one of the pods "+
			"that share a node, once another node has capacity", "running: %s", s.Summary)
	case status.ClientACLsNote(s.Members) != "":
		d.warn("sidecar", "", "running: %s", s.Summary)
	default:
		d.ok("sidecar", "running: %s", s.Summary)
	}
	d.checkMirror(s)
}

// checkMirror reports the state of offset mirroring, which only the active sidecar knows.
func (d *doctor) checkMirror(s *status.Sidecar) {
	if !s.Active {
		return
	}
	if s.Upstream.Warning != "" {
		d.warn("upstream", s.Upstream.Hint, "%s", s.Upstream.Warning)
	}
	if s.Upstream.OffsetsDegraded {
		d.warn("mirror", "find the affected groups in the log, then run 'offset-sidecar groups explain GROUP'",
			"upstream offsets: %s", s.Upstream.Offsets)
		return
	}
	d.ok("mirror", "upstream offsets: %s", s.Upstream.Offsets)
}

// checkLogin obtains the token, ticket or AWS credentials of the upstream login, if it has any. It reports whether
// there is something to log in with.
func (d *doctor) checkLogin(ctx context.Context) bool {
	if len(d.config.Upstream.Seeds) == 0 {
		return true
	}
	obtained, err := d.config.Upstream.Security.CheckCredentials(ctx, d.config.Upstream.Seeds[0])
	if missing, ok := errors.AsType[*auth.CredentialsError](err); ok {
		d.fail("login", missing.Fix, "%v", missing)
		return false
	}
	if obtained != "" {
		d.ok("login", "%s", obtained)
	}
	return true
}

// checkUpstream identifies the server at each --upstream address.
func (d *doctor) checkUpstream(ctx context.Context) {
	var reachable []string
	var sasl []string
	found := make([]identify.Identity, len(d.config.Upstream.Seeds))
	for i, addr := range d.config.Upstream.Seeds {
		found[i] = identify.At(ctx, d.config.Net, addr, d.config.Upstream.Security)
		if found[i].Kafka {
			reachable = append(reachable, addr)
			sasl = append(sasl, found[i].SASL...)
		}
	}
	for i, server := range found {
		if report := d.fail; !server.Kafka {
			if len(reachable) > 0 { // one reachable broker is enough
				report = d.warn
			}
			report("upstream", server.Fix, "%s: %s", d.config.Upstream.Seeds[i], server.Problem)
		}
	}
	if len(reachable) == 0 {
		return
	}
	if len(sasl) > 0 {
		slices.Sort(sasl)
		report, effect := d.fail, "it refuses every group that it would have to import"
		fix := api.LoginHint + "; " + api.OffHint
		if !d.config.Mirror.Modes.Any() {
			report, effect = d.warn, "only clients with their own login can use it"
			fix = api.LoginHint
		}
		report("upstream", fix,
			"%s requires SASL authentication (%s), and the sidecar has no credentials: %s",
			reachable[0], strings.Join(slices.Compact(sasl), ", "), effect)
		return
	}
	var err error
	seeds := strings.Join(reachable, ",")
	d.kafka, err = remote.Connect(ctx, d.config.Net, "--upstream", seeds, d.config.Upstream.Security)
	if err == nil {
		d.brokers, err = fetchBrokerInfo(ctx, d.kafka)
	}
	if err != nil {
		d.fail("upstream", "check the broker's log", "%v", err)
		return
	}
	d.ok("upstream", "connected to %s (%s)", strings.Join(reachable, ", "), productName(d.brokers.version()))
	if len(d.brokers.versions) > 1 {
		d.warn("upstream", "", "brokers run different versions; clients get only the APIs that all of them support")
	}
}

// checkBrokers checks that the brokers' advertised addresses, which carry the data, are reachable.
func (d *doctor) checkBrokers(ctx context.Context) {
	meta, err := d.kafka.BrokerMetadata(ctx)
	if err != nil {
		d.fail("brokers", "", "%v", d.kafka.WrapErr("listing brokers", err))
		return
	}
	addrOf := func(b kadm.BrokerDetail) string { return net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))) }
	servers := probeAll(meta.Brokers, func(b kadm.BrokerDetail) identify.Identity {
		return identify.At(ctx, d.config.Net, addrOf(b), d.config.Upstream.Security)
	})

	bad := false
	for i, b := range meta.Brokers {
		if server := servers[i]; !server.Kafka {
			bad = true
			if !server.LoginFailed {
				server.Fix = "the broker's advertised.listeners must be reachable from this host; " + server.Fix
			}
			d.fail("brokers", server.Fix, "broker %d advertises %s: %s", b.NodeID, addrOf(b), server.Problem)
		}
	}
	if !bad {
		d.ok("brokers", "%s, all reachable", phrase.Quantity(len(meta.Brokers), "broker"))
	}
}

// probeAll returns the result of probe for each target. It runs several at a time, as each may wait for a timeout.
func probeAll[T, R any](targets []T, probe func(T) R) []R {
	results := make([]R, len(targets))
	slots := make(chan struct{}, maxProbedAddrs)
	var probes sync.WaitGroup
	for i, target := range targets {
		slots <- struct{}{}
		probes.Go(func() {
			results[i] = probe(target)
			<-slots
		})
	}
	probes.Wait()
	return results
}

// checkTopics looks for topics that lack a Read ACL.
func (d *doctor) checkTopics(ctx context.Context) {
	topics, err := d.kafka.AllTopics(ctx)
	if err != nil {
		d.fail("topics", "", "%v", err)
		return
	}
	d.checkTopicIDs(topics)
	topics.FilterInternal()
	seen, denied := len(topics), unreadableTopics(topics)
	switch {
	case seen == 0:
		d.warn("topics", "if topics exist, grant Describe on them; an unauthenticated client is User:ANONYMOUS",
			"no topics are visible")
	case len(denied) > 0:
		d.warn("topics", "grant Read on those that your groups consume; until then their commits are refused",
			"the sidecar has no Read ACL on %d of %s: %s",
			len(denied), phrase.Quantity(seen, "topic"), phrase.ShortList(denied, " and "))
	default:
		d.ok("topics", "%s, all readable", phrase.Quantity(seen, "topic"))
	}
}

// checkTopicIDs warns of an upstream without topic ids. Kafka with an old inter-broker protocol has the field but
// leaves it zero.
func (d *doctor) checkTopicIDs(topics kadm.TopicDetails) {
	missing := len(d.brokers.versions) > 0 && !d.brokers.topicIDs
	for _, t := range topics {
		if t.Err == nil && t.ID == (kadm.TopicID{}) {
			missing = true
		}
	}
	if missing {
		d.warn("topics", "delete or reset the group's offsets when you recreate a topic",
			"the upstream has no topic ids: a recreated topic is recognized by the timestamp of its first record. "+
				"If it is refilled with the same timestamps, or its first records are deleted before a group returns, "+
				"the group may keep its old offsets and skip records")
	}
}

// checkClock compares the local clock with the KRaft leader's, which reports its current time as its own last fetch
// time.
func (d *doctor) checkClock(ctx context.Context) {
	req := kmsg.NewPtrDescribeQuorumRequest()
	req.Topics = []kmsg.DescribeQuorumRequestTopic{
		{Topic: "__cluster_metadata", Partitions: []kmsg.DescribeQuorumRequestTopicPartition{{}}},
	}
	sent := time.Now()
	resp, err := req.RequestWith(ctx, d.kafka.Raw)
	received := time.Now()
	if err != nil || len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		d.ok("clock", "not checked: the upstream cluster does not report its time")
		return
	}
	p := resp.Topics[0].Partitions[0]
	for _, voter := range p.CurrentVoters {
		if voter.ReplicaID != p.LeaderID || voter.LastFetchTimestamp <= 0 {
			continue
		}
		remote := time.UnixMilli(voter.LastFetchTimestamp)
		skew := time.Duration(0)
		if remote.Before(sent) {
			skew = sent.Sub(remote)
		} else if remote.After(received) {
			skew = received.Sub(remote)
		}
		if skew = skew.Round(time.Millisecond); skew.Abs() >= maxClockSkew {
			direction := "behind"
			if skew > 0 {
				direction = "ahead of"
			}
			d.warn("clock", "synchronize both clocks with NTP: commit timestamps and offset retention depend on them",
				"the local clock is %v %s the upstream cluster's", skew.Abs(), direction)
		} else {
			d.ok("clock", "within %v of the upstream cluster's clock",
				max(skew.Abs(), received.Sub(sent)).Round(time.Millisecond))
		}
		return
	}
	d.ok("clock", "not checked: the upstream cluster does not report its time")
}

// checkDisk checks the data directory, or its nearest existing ancestor.
func (d *doctor) checkDisk() {
	dir := d.config.DataDir
	if dir == "" {
		d.ok("disk", "no data directory is needed (--role client)")
		return
	}
	existing := dir
	for {
		if info, err := os.Stat(existing); err == nil && info.IsDir() {
			break
		} else if err == nil {
			d.fail("disk", "choose another --data-dir", "%s is not a directory", existing)
			return
		} else if !errors.Is(err, os.ErrNotExist) || existing == filepath.Dir(existing) {
			d.fail("disk", "choose another --data-dir", "%v", err)
			return
		}
		existing = filepath.Dir(existing)
	}
	if err := settings.CheckWritable(existing); err != nil {
		d.fail("disk", fmt.Sprintf("give user %d write access, or choose another --data-dir", os.Geteuid()),
			"%s is not writable: %v", existing, err)
		return
	}
	check := store.CheckFileSystem
	if existing == dir {
		check = store.CheckUsable
	}
	if err := check(existing); err != nil {
		d.fail("disk", "", "%v", err)
		return
	}
	free, total, err := store.Space(existing)
	floor := store.Floor(settings.MinFreeBytes, total) + store.FullMargin
	switch text := fmt.Sprintf("%s is writable, %d MiB free", dir, free>>20); {
	case err != nil:
		d.warn("disk", "", "%s: %v", existing, err)
	case free < floor:
		fix := fmt.Sprintf("free up space or choose another --data-dir: commits are rejected below %d MiB", floor>>20)
		d.fail("disk", fix, "%s", text)
	case free < lowDiskBytes:
		d.warn("disk", "free up space before the disk fills", "%s", text)
	default:
		d.ok("disk", "%s", text)
	}
}

// checkPorts looks for ports that other processes are using.
func (d *doctor) checkPorts() {
	ours, free := []string{}, []string{}
	check := func(flag, addr, network string, running string) {
		if addr == "" {
			return
		}
		if running != "" && settings.SameListener(running, addr) {
			ours = append(ours, addr)
			return
		}

		isForPeers := flag == "--gossip" || flag == "--peer"
		isOptional := isForPeers && len(d.config.Peers.Join) == 0 && !d.config.IsSet(strings.TrimPrefix(flag, "--"))
		err := settings.CheckBind(d.config.Net, network, addr)
		switch {
		case err == nil:
			free = append(free, addr)
		case errors.Is(err, syscall.EADDRINUSE) && isOptional:
			d.warn("ports", "set --gossip and --peer if other sidecars need to join this one",
				"%s %s is in use, possibly by another sidecar; this sidecar would run standalone", flag, addr)
		default:
			d.fail("ports", "", "%v", settings.BindError(flag, addr, err))
		}
	}
	s := d.sidecarStatus
	if s == nil {
		s = &status.Sidecar{}
	}
	listen := d.config.Proxy.Listen
	if host, port, _, err := proxy.ParseListen(listen, d.config.Proxy.AdvertiseHost); err == nil {
		listen = net.JoinHostPort(host, strconv.Itoa(port))
	}
	check("--listen", listen, "tcp", s.Listen)
	check("--http", d.config.Admin.HTTP, "tcp", s.HTTP)
	check("--admin", d.config.Admin.Admin, "tcp", s.Admin)
	if d.config.Peers.Role == "" || len(d.config.Peers.Join) > 0 {
		check("--gossip", d.config.Peers.Gossip, "tcp", s.Gossip)
		check("--gossip", d.config.Peers.Gossip, "udp", s.Gossip)
		check("--peer", d.config.Peers.Peer, "tcp", s.Peer)
	}
	if len(ours) > 0 {
		d.ok("ports", "used by the running sidecar: %s", strings.Join(slices.Compact(ours), " "))
	}
	if len(free) > 0 {
		d.ok("ports", "free: %s", strings.Join(slices.Compact(free), " "))
	}
}

func (d *doctor) probeGossip(ctx context.Context, addr string) error {
	conn, err := identify.Dial(ctx, d.config.Net, addr, nil)
	if err != nil {
		return err
	}

	// Without the label, the peer would log an unknown client.
	_ = memberlist.AddLabelHeaderToStream(conn, d.config.Cluster)
	_ = conn.Close()
	return nil
}

// checkPeers resolves the names in --join and checks that the peers accept connections.
func (d *doctor) checkPeers(ctx context.Context) {
	if len(d.config.Peers.Join) == 0 {
		d.ok("peers", "--join is not set; a single sidecar has no failover")
		return
	}
	var reachable, unreachable []string
	for _, join := range d.config.Peers.Join {
		host, port, _ := net.SplitHostPort(join)
		lookupCtx, cancel := context.WithTimeout(ctx, dns.LookupTimeout)
		found, err := d.config.Net.LookupHost(lookupCtx, host)
		cancel()
		if err != nil {
			server := identify.Unreachable(host, err)
			d.fail("peers",
				server.Fix+"; a headless Service resolves only once it has a pod (see publishNotReadyAddresses)",
				"--join %s: %s", join, server.Problem)
			continue
		}
		found = slices.DeleteFunc(found, func(ip string) bool {
			return settings.SameListener(net.JoinHostPort(ip, port), d.config.Peers.Gossip) // ourselves
		})
		errs := probeAll(found, func(ip string) error { return d.probeGossip(ctx, net.JoinHostPort(ip, port)) })
		for i, ip := range found {
			addr := net.JoinHostPort(ip, port)
			if errs[i] == nil {
				reachable = append(reachable, addr)
			} else {
				unreachable = append(unreachable, fmt.Sprintf("%s (%s)", addr, identify.Unreachable(ip, errs[i]).Problem))
			}
		}
	}
	if len(unreachable) > 0 {
		d.warn("peers", "start these peers, or open their --gossip port to this host for TCP and UDP",
			"cannot reach %s", phrase.ShortList(unreachable, " and "))
	}
	if len(reachable) > 0 {
		d.ok("peers", "reachable: %s", phrase.ShortList(reachable, " and "))
	}
}
