//go:build e2e

package security

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// aclUsers are the users whose requests are compared. The sidecars are a super user, so that nothing but their own
// checks can deny a request.
var aclUsers = []string{"nobody", "viewer", "reader", "owner", "auditor"}

// aclLab is two brokers with an authorizer, and two sidecars with --client-acls upstream.
type aclLab struct {
	kafka            *lab.Kafka
	admin            *kadm.Client // anonymous, and a super user
	saslPort         int
	coordinator      int // the broker that coordinates all groups
	ids              map[string][16]byte
	active, follower *lab.Sidecar
	dir              string
}

// With --client-acls upstream, a client may do what Kafka would let it do.
func TestClientACLs(t *testing.T) {
	t.Parallel()
	l := startACLLab(t)
	t.Run("requests get Kafka's errors", l.compareRequests)
	t.Run("patterns", l.testPatterns)
	t.Run("real clients", l.testRealClients)
	t.Run("commands", l.testCommands)
	t.Run("bad logins", l.testBadLogins)
	t.Run("transaction", l.testTransaction)
	t.Run("TLS listener and no login of its own", l.testSidecarWithoutLogin)
	t.Run("revocation", l.testRevocation)
}

// The oldest Kafka version responds to every kind of ACL probe, although it does not support group configuration.
func TestClientACLsOnOldestKafka(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it starts a broker and ZooKeeper")
	port, err := loopback.Reserve(1)
	rig.Check(t, err)
	l := &aclLab{saslPort: port, dir: rig.TempDir(t, "logins")}
	l.kafka = rig.OwnKafkaWith(t, lab.KafkaConfig{Version: lab.Oldest, SASLPort: port, Props: map[string]string{
		"authorizer.class.name": "kafka.security.authorizer.AclAuthorizer", "super.users": "User:ANONYMOUS;User:root",
		"sasl.enabled.mechanisms": "PLAIN",
		"listener.name.sasl_plaintext.plain.sasl.jaas.config": "org.apache.kafka.common.security.plain.PlainLoginModule " +
			`required user_root="root-secret" user_reader="reader-secret";`,
	}})
	l.admin = rig.NewAdmin(t, l.kafka.Addrs())
	rig.SeedOffset(t, l.admin, rig.CreateTopic(t, l.kafka, "open", 1), 0, "first")
	l.grant(t, "reader", kadm.NewACLs().Groups("app.").Topics("open").Operations(kadm.OpRead))
	s := rig.NewSidecar(t, l.brokerAddr(1), "--client-acls", "upstream", "--join-token", "the token of the ACL test",
		"--upstream-config", l.properties(t, "root", "root-secret"))
	rig.Check(t, s.Up())
	c := loginRaw(t, s.Addr(), "reader")
	wait.NoError(t, func() error { return l.commitError(t, c, "app.old") })
	resp := c.MustCall(t, &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{"app.old", "first"},
		IncludeAuthorizedOperations: true})
	rig.CheckContains(t, strings.Join(aclCase{}.outcome(resp), ";"), "/app.old AuthorizedOperations=264",
		"/first ErrorCode=30")
}

func startACLLab(t *testing.T) *aclLab {
	port, err := loopback.Reserve(2)
	rig.Check(t, err)
	const module = "org.apache.kafka.common.security."
	passwords := ""
	for _, user := range append([]string{"sidecar", "root", "leaver"}, aclUsers...) {
		passwords += fmt.Sprintf(` user_%s="%[1]s-secret"`, user)
	}
	l := &aclLab{saslPort: port, dir: rig.TempDir(t, "logins"), ids: map[string][16]byte{}}
	l.kafka = rig.OwnKafkaWith(t, lab.KafkaConfig{Brokers: 2, SASLPort: port, Props: map[string]string{
		"authorizer.class.name":   "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":             "User:ANONYMOUS;User:sidecar;User:root",
		"sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
		"listener.name.sasl_plaintext.plain.sasl.jaas.config":         module + "plain.PlainLoginModule required" + passwords + ";",
		"listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": module + "scram.ScramLoginModule required;",
		"connections.max.reauth.ms":                                   "3600000",
		"offsets.topic.num.partitions":                                "1",
		"offsets.topic.replication.factor":                            "1",
		"transaction.state.log.num.partitions":                        "1",
		"share.coordinator.state.topic.num.partitions":                "1",
		"broker.session.timeout.ms":                                   "60000",
		"group.consumer.session.timeout.ms":                           "600000",
		"group.consumer.max.session.timeout.ms":                       "600000",
	}})
	l.admin = rig.NewAdmin(t, l.kafka.Addrs())
	ctx := rig.Context(t)
	_, err = l.admin.AlterUserSCRAMs(ctx, nil,
		[]kadm.UpsertSCRAM{{User: "owner", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "owner-secret"}})
	rig.Check(t, err)
	for _, name := range aclTopics {
		rig.CreateTopic(t, l.kafka, name, 1)
		topics, err := l.admin.ListTopics(ctx, name)
		rig.Check(t, err)
		l.ids[name] = topics[name].ID
	}
	rig.Produce(t, l.kafka.Addrs(), "open", 0, 10)
	rig.SeedOffset(t, l.admin, "open", 0, "first")                            // creates __consumer_offsets
	rig.Check(t, commitInTransaction(t, l.kafka.Addrs(), "first", "open", 0)) // creates __transaction_state
	l.coordinator = int(l.admin.FindGroupCoordinators(ctx, "first")["first"].NodeID)
	acls := kadm.NewACLs
	l.grant(t, "viewer", acls().Groups("app.").Topics("open", "visible").Operations(kadm.OpDescribe))
	l.grant(t, "viewer", acls().Topics("__consumer_offsets").Operations(kadm.OpDescribe))
	l.grant(t, "reader", acls().Groups("app.").Topics("open").Operations(kadm.OpRead))
	l.grant(t, "reader", acls().Topics("visible").Operations(kadm.OpDescribe))
	l.grant(t, "owner", acls().Groups("app.").TransactionalIDs("app.").Topics("open").Operations(kadm.OpAll))
	l.grant(t, "owner", acls().Topics("__consumer_offsets").Operations(kadm.OpRead))
	l.grant(t, "auditor", acls().Clusters().Operations(kadm.OpDescribe))
	l.grant(t, "leaver", acls().Groups("app.").Topics("open").Operations(kadm.OpRead))
	for broker := 1; broker <= 2; broker++ { // brokers apply ACLs in order
		c := loginRaw(t, l.brokerAddr(broker), "leaver")
		wait.NoError(t, func() error {
			resp := c.MustCall(t, &kmsg.MetadataRequest{Version: 9,
				Topics: []kmsg.MetadataRequestTopic{{Topic: new("open")}}})
			return kerr.ErrorForCode(resp.(*kmsg.MetadataResponse).Topics[0].ErrorCode)
		})
	}

	cluster := rig.NewNamedCluster(t, "acls", l.brokerAddr(1), 2, 2, "--client-acls", "upstream",
		"--upstream-config", l.properties(t, "sidecar", "sidecar-secret"), "--join-token", "the token of the ACL test",
		"--group-consumer-session-timeout", "10m", "--group-consumer-max-session-timeout", "10m")
	rig.Check(t, cluster.Up(1))
	l.active, err = cluster.Active()
	rig.Check(t, err)
	l.follower = cluster.Sidecars[1-slices.Index(cluster.Sidecars, l.active)]
	for _, s := range cluster.Sidecars { // until it has its broker ports, and offers KIP-848
		wait.NoError(t, func() error {
			c := loginRaw(t, s.Addr(), "root")
			defer c.Close()
			c.MustCall(t, &kmsg.MetadataRequest{Version: 9})
			resp := c.MustCall(t, &kmsg.ConsumerGroupDescribeRequest{Groups: []string{"first"}})
			if code := resp.(*kmsg.ConsumerGroupDescribeResponse).Groups[0].ErrorCode; code != kerr.GroupIDNotFound.Code {
				return fmt.Errorf("error code %d", code)
			}
			return nil
		})
	}
	return l
}

func (l *aclLab) brokerAddr(id int) string { return fmt.Sprint("127.0.0.1:", l.saslPort+id-1) }

// grant adds ACLs for the resources whose names start with those in rule.
func (l *aclLab) grant(t *testing.T, user string, rule *kadm.ACLBuilder) {
	t.Helper()
	pattern := kadm.ACLPatternPrefixed
	if user == "auditor" {
		pattern = kadm.ACLPatternLiteral // the cluster has no prefix
	}
	created, err := l.admin.CreateACLs(rig.Context(t), rule.Allow("User:"+user).AllowHosts().ResourcePatternType(pattern))
	rig.Check(t, err)
	for _, c := range created {
		rig.Check(t, c.Err)
	}
}

// properties writes a client properties file and returns its path.
func (l *aclLab) properties(t *testing.T, user, password string) string {
	path := filepath.Join(l.dir, password+".properties")
	rig.ReplaceFile(t, path, fmt.Appendf(nil, "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"+
		"sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username=%q password=%q;\n",
		user, password))
	return path
}

func loginRaw(t *testing.T, addr, user string) *rig.RawConn {
	t.Helper()
	c := rig.DialRaw(t, addr)
	rig.Check(t, c.LoginPlain(t, user, user+"-secret"))
	return c
}

// CommitError commits to the topic "open" and returns its error.
func (l *aclLab) commitError(t *testing.T, c *rig.RawConn, group string) error {
	t.Helper()
	req := commitAll(9, group, l.ids)
	req.Topics = req.Topics[:1]
	return kerr.ErrorForCode(c.MustCall(t, req).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode)
}

// awaitAssignment joins a KIP-848 group and returns the names of the topics that the member is assigned.
func (l *aclLab) awaitAssignment(t *testing.T, c *rig.RawConn, group string, topics []string, pattern *string) (names []string) {
	t.Helper()
	req := &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: group, MemberID: "m", RebalanceTimeoutMillis: 10_000,
		SubscribedTopicNames: topics, SubscribedTopicRegex: pattern, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}
	wait.NoError(t, func() error {
		resp := c.MustCall(t, req).(*kmsg.ConsumerGroupHeartbeatResponse)
		if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
			return err
		}
		if req.MemberEpoch = resp.MemberEpoch; resp.Assignment == nil || len(resp.Assignment.Topics) == 0 {
			return fmt.Errorf("%s has no assignment", group)
		}
		for _, topic := range resp.Assignment.Topics {
			i := slices.IndexFunc(aclTopics, func(name string) bool { return l.ids[name] == topic.TopicID })
			names = append(names, aclTopics[i])
		}
		return nil
	})
	slices.Sort(names)
	return names
}

// compareRequests sends each request as each user to Kafka and to a sidecar, for groups of their own.
func (l *aclLab) compareRequests(t *testing.T) {
	for i, user := range aclUsers {
		// Most users are on the sidecar that is not active, and on the broker that is not the coordinator.
		sidecar, broker := l.follower, 3-l.coordinator
		if i == 2 {
			sidecar, broker = l.active, l.coordinator
		}
		want := l.outcomes(t, user, "kafka", l.brokerAddr(l.coordinator), l.brokerAddr(l.coordinator))
		got := l.outcomes(t, user, "sidecar", sidecar.BrokerAddr(broker), sidecar.Addr())
		for i := range want {
			if got[i] != want[i] {
				t.Errorf("user %s:\n  Kafka: %s\nsidecar: %s", user, want[i], got[i])
			}
		}
	}
}

func (l *aclLab) outcomes(t *testing.T, user, side, addr, listAddr string) (all []string) {
	suffix := "." + side + "." + user
	app, other := "app"+suffix, "other"+suffix
	root := loginRaw(t, addr, "root")
	for _, group := range []string{app, other} {
		wait.NoError(t, func() error {
			return kerr.ErrorForCode(api.FirstError(root.MustCall(t, commitAll(8, group, l.ids))))
		})
	}
	for _, topic := range []string{"open", "secret"} {
		l.awaitAssignment(t, root, app+"-reads-"+topic, []string{topic}, nil)
	}
	c := loginRaw(t, addr, user)
	for _, one := range aclCases(app, other, l.ids) {
		conn := c
		if one.req.Key() == kmsg.ListGroups.Int16() {
			conn = loginRaw(t, listAddr, user)
		}
		var lines []string
		wait.NoError(t, func() error {
			resp := conn.MustCall(t, one.req)
			lines = one.outcome(resp)
			for _, busy := range []*kerr.Error{kerr.CoordinatorLoadInProgress, kerr.CoordinatorNotAvailable} {
				if api.HasError(resp, busy.Code) {
					return fmt.Errorf("%s: %w", one.title(), busy)
				}
			}
			return nil
		})
		lines = slices.DeleteFunc(lines, func(line string) bool { // the other users' groups
			return one.req.Key() == kmsg.ListGroups.Int16() && !strings.Contains(line, suffix+" ")
		})
		all = append(all, one.title()+": "+strings.ReplaceAll(strings.Join(lines, "; "), suffix, ""))
	}
	return all
}

// A pattern matches only the topics that the member may describe.
func (l *aclLab) testPatterns(t *testing.T) {
	for side, addr := range map[string]string{"kafka": l.brokerAddr(l.coordinator), "sidecar": l.follower.Addr()} {
		c, group := loginRaw(t, addr, "reader"), "app.pattern."+side
		if got := l.awaitAssignment(t, c, group, nil, new("open|visible|secret")); !slices.Equal(got, aclTopics[:2]) {
			t.Errorf("%s assigned %v", side, got)
		}
		described := c.MustCall(t, &kmsg.ConsumerGroupDescribeRequest{Groups: []string{group}})
		if text := fmt.Sprintf("%+v", described); !strings.Contains(text, "visible") || strings.Contains(text, "secret") {
			t.Errorf("%s described the group as %s", side, text)
		}
	}
}

func (l *aclLab) testRealClients(t *testing.T) {
	consume := func(client, user, group string) string {
		ctx := rig.Context(t)
		cmd := exec.CommandContext(ctx, "kcat", "-b", l.follower.Addr(), "-G", group, "-c", "10",
			"-X", "auto.offset.reset=earliest",
			"-X", "security.protocol=SASL_PLAINTEXT", "-X", "sasl.mechanism=PLAIN", "-X", "sasl.username="+user,
			"-X", "sasl.password="+user+"-secret", "open")
		if client != "kcat" {
			cmd = exec.CommandContext(ctx, "java",
				rig.Paths(t).Java(lab.Newest, "96m", "org.apache.kafka.tools.consumer.ConsoleConsumer",
					"--bootstrap-server", l.follower.Addr(), "--group", group, "--topic", "open",
					"--from-beginning", "--max-messages", "10",
					"--command-property", "group.protocol="+client,
					"--command-config", l.properties(t, user, user+"-secret"))...)
		}
		out, _ := cmd.CombinedOutput()
		return string(out)
	}
	root := rig.NewAdmin(t, l.active.Addr(), kgo.SASL(plain.Auth{User: "root", Pass: "root-secret"}.AsMechanism()))
	for _, client := range []string{"kcat", "classic", "consumer"} {
		out := consume(client, "reader", "app."+client)
		if err := rig.VerifyOffset(t, root, "app."+client, "open", 10); err != nil {
			t.Errorf("%s: %v\n%s", client, err, out)
		}
	}
	rig.CheckContains(t, consume("kcat", "reader", "other.kcat"), "Group authorization failed")
	rig.CheckContains(t, consume("classic", "reader", "other.java"), "GroupAuthorizationException")

	// franz-go reads __consumer_offsets by topic id, and logs in with SCRAM.
	owner := kgo.SASL(scram.Auth{User: "owner", Pass: "owner-secret"}.AsSha256Mechanism())
	rig.Check(t, rig.NewClient(t, l.follower.Addr(), owner,
		kgo.ConsumeTopics("__consumer_offsets")).PollFetches(rig.Context(t)).Err())
	viewer := kgo.SASL(plain.Auth{User: "viewer", Pass: "viewer-secret"}.AsMechanism())
	fetches := rig.NewClient(t, l.follower.Addr(), viewer,
		kgo.ConsumeTopics("__consumer_offsets")).PollFetches(rig.Context(t))
	rig.CheckContains(t, fmt.Sprint(fetches.Err()), "TOPIC_AUTHORIZATION_FAILED")
}

func (l *aclLab) testCommands(t *testing.T) {
	const group = "app.commands"
	wait.NoError(t, func() error { return l.commitError(t, loginRaw(t, l.follower.Addr(), "reader"), group) })
	as := func(user, command string) []string {
		words := strings.Fields(command)
		at := slices.IndexFunc(words, func(w string) bool { return strings.HasPrefix(w, "--") })
		return slices.Insert(words, at, "--bootstrap", l.follower.Addr(),
			"--command-config", l.properties(t, user, user+"-secret"))
	}
	fails := func(args []string, wants ...string) {
		t.Helper()
		out, err := rig.TryCLI(t, args...)
		if err == nil {
			t.Errorf("%v succeeded: %s", args, out)
		}
		rig.CheckContains(t, fmt.Sprint(out, err), wants...)
	}
	fails([]string{"groups", "export", "--bootstrap", l.follower.Addr()}, "requires SASL authentication",
		"--command-config")
	fails([]string{"groups", "export", "--bootstrap", l.follower.Addr(),
		"--command-config", l.properties(t, "reader", "guess")},
		"rejected the user name or password", "--command-config")
	rig.RunCLI(t, as("viewer", "groups export --group "+group), group+",open,0,9")
	rig.RunCLI(t, []string{"groups", "export", "--bootstrap", l.brokerAddr(1), "--command-config",
		l.properties(t, "root", "root-secret"), "--group", "first"}, "first,open,0,0")
	rig.RunCLI(t, as("root", "groups import --group first --from "+l.brokerAddr(1)+" --from-config "+l.properties(t, "root", "root-secret")),
		"1 already correct")

	fails(as("viewer", "groups seek --topic open --to 3 --execute "+group), "AUTHORIZATION_FAILED")
	rig.RunCLI(t, as("reader", "groups seek --topic open --to 3 --execute "+group))
	rig.SeedOffset(t, rig.NewAdmin(t, l.follower.Addr(), kgo.SASL(plain.Auth{User: "root", Pass: "root-secret"}.AsMechanism())),
		"visible", 0, group, "foreign")
	for _, command := range []string{"list --output json", "describe --output json " + group, "history --output json " + group} {
		out, err := rig.TryCLI(t, as("owner", "groups "+command)...)
		if err != nil || !strings.Contains(out, group) || strings.Contains(out, "visible") || strings.Contains(out, "foreign") {
			t.Errorf("%s must show only what the login may describe: %v\n%s", command, err, out)
		}
	}
	rig.RunCLI(t, as("viewer", "groups explain --verbose "+group), group)
	fails(as("owner", "groups explain --verbose "+group), "not authorized")
	fails(as("nobody", "groups history --since 1h "+group), "DESCRIBE on GROUP")
	fails(as("nobody", "groups describe --output json "+group), "AUTHORIZATION_FAILED")
	for _, user := range []string{"viewer", "reader"} { // the sidecar's own login may read the topic
		fails(as(user, "groups history --source kafka "+group), "__consumer_offsets: access is denied")
	}
	rig.WaitAnyOffset(t, l.admin, group)
	rig.RunCLI(t, as("owner", "groups history --source kafka "+group), "COMMITTED")
	direct := []string{"--bootstrap", l.brokerAddr(1), "--command-config", l.properties(t, "reader", "reader-secret")}
	rig.RunCLI(t, append([]string{"groups", "list"}, direct...), "app.")
	fails(append([]string{"groups", "undo", "--to", "0s", group}, direct...), "__consumer_offsets: access is denied")
	fails(append([]string{"groups", "pause", group}, direct...), "needs a sidecar")
	fails(as("reader", "groups delete --execute "+group), "AUTHORIZATION_FAILED")
	fails(as("viewer", "handover --execute "+group), `READ on GROUP "`+group+`"`)
	l.awaitAssignment(t, loginRaw(t, l.follower.Addr(), "root"), "app.live", []string{"open", "visible"}, nil)
	fails(as("nobody", "groups pause --execute app.live"), `on GROUP "app.live"`)
	fails(as("viewer", "groups pause --execute app.live"), `READ on GROUP "app.live"`)
	fails(as("viewer", "groups resume --execute app.live"), `READ on GROUP "app.live"`)
	// The empty topic "visible" gets an offset only from a login that may read it.
	for user, want := range map[string]string{
		"root": "visible-0 at 0", "reader": `READ on TOPIC "visible"`, "owner": "no offset in 1 partition of hidden topics",
	} {
		rig.RunCLI(t, as(user, "groups pause --topic open app.live"), want)
	}
	fails(as("reader", "groups seek --live --topic visible --to 0 --execute app.live"), `READ on TOPIC "visible"`)
	rig.RunCLI(t, as("reader", "groups seek --live --topic open --to 3 app.live"))
	rig.RunCLI(t, as("reader", "handover --execute "+group))
	fails(as("viewer", "adopt --admin "+l.active.AdminAddr()+" --execute "+group), `READ on GROUP "`+group+`"`)
	rig.RunCLI(t, as("reader", "adopt --admin "+l.active.AdminAddr()+" --execute "+group))
	rig.RunCLI(t, as("owner", "groups delete --execute "+group))
}

func (l *aclLab) testBadLogins(t *testing.T) {
	const group = "app.logins"
	type attempt struct {
		login func(*testing.T, *rig.RawConn)
		req   kmsg.Request
	}
	attempts := map[string]attempt{}
	for name, login := range map[string]func(*testing.T, *rig.RawConn){
		"none":           func(*testing.T, *rig.RawConn) {},
		"wrong password": func(t *testing.T, c *rig.RawConn) { _ = c.LoginPlain(t, "owner", "guess") },
		"only a handshake": func(t *testing.T, c *rig.RawConn) {
			c.MustCall(t, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
		},
		"half of SCRAM": func(t *testing.T, c *rig.RawConn) {
			c.MustCall(t, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "SCRAM-SHA-256"})
			resp := c.MustCall(t, &kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: []byte("n,,n=owner,r=nonce")})
			rig.Check(t, kerr.ErrorForCode(resp.(*kmsg.SASLAuthenticateResponse).ErrorCode))
		},
		"half of a second login": func(t *testing.T, c *rig.RawConn) {
			rig.Check(t, c.LoginPlain(t, "owner", "owner-secret"))
			c.MustCall(t, &kmsg.DescribeGroupsRequest{Groups: []string{group}})
			c.MustCall(t, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
		},
		"second login as another user": func(t *testing.T, c *rig.RawConn) {
			rig.Check(t, c.LoginPlain(t, "nobody", "nobody-secret"))
			_ = c.LoginPlain(t, "owner", "owner-secret")
		},
	} {
		for i, req := range []kmsg.Request{
			commitAll(9, group, l.ids), &kmsg.DescribeGroupsRequest{Groups: []string{group}}, &kmsg.ListGroupsRequest{},
			&kmsg.FindCoordinatorRequest{CoordinatorKey: group}, &kmsg.DescribeGroupsRequest{},
			&kmsg.MetadataRequest{Version: 9},
		} {
			attempts[fmt.Sprint(name, ", ", kmsg.NameForKey(req.Key()), " ", i)] = attempt{login, req}
		}
	}
	rig.RunPhase(t, "rejected", attempts, func(t *testing.T, a attempt) { // in parallel, because Kafka delays each rejection
		c := rig.DialRaw(t, l.follower.Addr())
		a.login(t, c)
		if resp, err := c.RoundTrip(a.req, wait.Timeout); !rig.IsNetworkError(err) || os.IsTimeout(err) {
			t.Errorf("got %+v, %v", resp, err)
		}
	})
	c := loginRaw(t, l.follower.Addr(), "owner")
	fetched := c.MustCall(t, &kmsg.OffsetFetchRequest{Version: 7, Group: group}).(*kmsg.OffsetFetchResponse)
	if len(fetched.Topics) > 0 {
		t.Errorf("offsets were committed: %+v", fetched.Topics)
	}
	rig.Check(t, c.LoginPlain(t, "owner", "owner-secret"))
	wait.NoError(t, func() error { return l.commitError(t, c, group) })
	if log := strings.Join(l.follower.Lines(), "\n"); !strings.Contains(log, "client login failed") ||
		strings.Contains(log, "-secret") {
		t.Errorf("the log lacks the failures, or has a password:\n%s", log)
	}
}

func (l *aclLab) testTransaction(t *testing.T) {
	rig.CreateTopic(t, l.kafka, "opened", 1) // the owner's ACL is for the prefix "open"
	owner := kgo.SASL(plain.Auth{User: "owner", Pass: "owner-secret"}.AsMechanism())
	session, err := kgo.NewGroupTransactSession(owner, kgo.SeedBrokers(l.follower.Addr()), kgo.ConsumeTopics("open"),
		kgo.ConsumerGroup("app.copier"), kgo.TransactionalID("app.copier"))
	rig.Check(t, err)
	defer session.Close()
	ctx := rig.Context(t)
	for committed := false; !committed; {
		fetches := session.PollFetches(ctx)
		rig.Check(t, fetches.Err())
		rig.Check(t, session.Begin())
		rig.Check(t, session.ProduceSync(ctx, &kgo.Record{Topic: "opened"}).FirstErr())
		committed, err = session.End(ctx, kgo.TryCommit)
		rig.Check(t, err)
	}
	rig.WaitAnyOffset(t, l.admin, "app.copier")
}

func (l *aclLab) testSidecarWithoutLogin(t *testing.T) {
	rig.NewCertAuthority(t).Issue(t, l.dir, "listener", "localhost")
	file := func(ext string) string { return filepath.Join(l.dir, "listener."+ext) }
	s := rig.NewSidecar(t, l.brokerAddr(1), "--client-acls", "upstream", "--upstream-offsets", "off",
		"--advertise-clients", "localhost",
		"--join-token", "the token of the ACL test", "--listen-cert", file("crt"), "--listen-key", file("key"))
	rig.Check(t, s.Up())
	as := func(user string, args ...string) []string {
		path := l.properties(t, user, user+"-secret")
		text, err := os.ReadFile(path)
		rig.Check(t, err)
		rig.ReplaceFile(t, path, []byte(strings.Replace(string(text), "SASL_PLAINTEXT",
			"SASL_SSL\nssl.ca.location="+file("ca"), 1)))
		return slices.Concat([]string{"groups", args[0], "--bootstrap", fmt.Sprint("localhost:", s.Port),
			"--command-config", path}, args[1:])
	}
	rig.ReplaceFile(t, file("csv"), []byte("app.tls,open,0,4\n"))
	out, err := rig.TryCLI(t, as("viewer", "import", "--execute", file("csv"))...)
	rig.CheckContains(t, fmt.Sprint(out, err), "AUTHORIZATION_FAILED")
	rig.RunCLI(t, as("reader", "import", "--execute", file("csv")))
	rig.RunCLI(t, as("viewer", "export"), "app.tls,open,0,4")
	out, err = rig.TryCLI(t, "groups", "export", "--bootstrap", s.Addr())
	rig.CheckContains(t, fmt.Sprint(out, err), "requires TLS", "--command-config")
}

func (l *aclLab) testRevocation(t *testing.T) {
	rig.LongOnly(t, "it waits for 30s; package proxy tests the same with a fake clock")
	c := loginRaw(t, l.follower.Addr(), "leaver")
	wait.NoError(t, func() error { return l.commitError(t, c, "app.leaver") })
	_, err := l.admin.DeleteACLs(rig.Context(t), kadm.NewACLs().Groups("app.").Operations(kadm.OpRead).
		Allow("User:leaver").AllowHosts().ResourcePatternType(kadm.ACLPatternPrefixed))
	rig.Check(t, err)
	wait.NoError(t, func() error {
		if err := l.commitError(t, c, "app.leaver"); err != kerr.GroupAuthorizationFailed {
			return fmt.Errorf("a commit returned %v", err)
		}
		return nil
	})
}
