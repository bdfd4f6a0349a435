package settings

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
)

// Sections lists the headings of the help and of docs/reference/configuration.md, each with its first setting.
var Sections = []struct{ First, Title string }{
	{"upstream", "Upstream cluster and clients"},
	{"cluster", "Clustering"},
	{"role", "Replication and voter placement"},
	{"peer-cert", "Peer authentication"},
	{"http", "Monitoring and administration"},
	{"upstream-offsets", "Offsets"},
	{"commit-timeout", "Durability"},
	{"max-frame", "Limits"},
	{"group-initial-rebalance-delay", "Group coordinator"},
	{"max-drain", "Shutdown, tracing and logging"},
}

// All lists every setting, in the order of the help.
var All = []Setting{
	{Name: "upstream", Common: true, Repeatable: true, Arg: "HOST:PORT[,…]", excludedFrom: []string{"dev"},
		Usage: "bootstrap brokers of the upstream Kafka cluster",
		set:   func(c *Config, v string) error { return ParseHostPorts(&c.Upstream.Seeds, v) }},
	{Name: "upstream-config", Arg: "FILE", excludedFrom: []string{"dev"},
		Usage: "Kafka client properties file with the TLS and SASL settings for the upstream cluster " +
			"(security.protocol, sasl.*, ssl.*)",
		set: func(c *Config, v string) (err error) {
			c.Upstream.Security = nil
			if v != "" {
				c.Upstream.Security, err = auth.Load(v)
			}
			return err
		}},
	{Name: "listen", Common: true, Default: "127.0.0.1:19092", Arg: "ADDR:PORT",
		Usage: "address that clients use as bootstrap.servers; an empty ADDR means loopback. " +
			"Each broker gets its own port: PORT + 1 + (broker id mod 256)",
		set: func(c *Config, v string) error { return parseListenAddr(&c.Proxy.Listen, v, false) }},
	{Name: "advertise-clients", Arg: "HOST", EmptyMeans: map[string]string{"dev": "127.0.0.1", "run": "127.0.0.1"},
		Usage: "host name advertised to clients; required if --listen is not on loopback. " +
			"On a host with only IPv6, the default is localhost",
		set: parseAdvertiseClients},
	{Name: "listen-cert", Arg: "FILE",
		Usage: "TLS certificate for --listen and the broker ports (PEM); reloaded when the file changes",
		set:   func(c *Config, v string) error { c.Proxy.CertFile = v; return nil }},
	{Name: "listen-key", Arg: "FILE",
		Usage: "private key for --listen-cert (PEM)",
		set:   func(c *Config, v string) error { c.Proxy.KeyFile = v; return nil }},
	{Name: "client-acls", Default: "off", Arg: "off|upstream", excludedFrom: []string{"dev"},
		Usage: "off lets any client act with the sidecar's permissions; upstream makes clients log in, and applies " +
			"the upstream cluster's ACLs to their groups and offsets; required with a login if --listen is not on loopback",
		set: func(c *Config, v string) error {
			c.Proxy.CheckACLs = v == "upstream"
			return OneOf(v, "off", "upstream")
		}},
	{Name: "data-dir", Common: true, Arg: "DIR",
		EmptyMeans: map[string]string{
			"dev": "in memory",
			"run": "offset-sidecar/CLUSTER under $XDG_STATE_HOME or ~/.local/state; for root, under /var/lib",
		},
		Usage: "directory that stores offsets and group state",
		set:   func(c *Config, v string) error { c.DataDir = v; return nil }},
	{Name: "cluster", Common: true, Default: "default", Arg: "NAME",
		Usage: "name of the sidecar cluster; use one per application",
		set: func(c *Config, v string) error {
			c.Cluster = v
			if !clusterName.MatchString(v) {
				return errInvalidName
			}
			return nil
		}},
	{Name: "namespace", Arg: "NAME", excludedFrom: []string{"dev"},
		Usage: "Kubernetes namespace; sidecar clusters in different namespaces may have the same --cluster",
		set: func(c *Config, v string) error {
			c.Namespace = v
			if v != "" && !clusterName.MatchString(v) {
				return errInvalidName
			}
			return nil
		}},
	{Name: "kubernetes-ca", Arg: "TEXT", excludedFrom: []string{"dev"}, secret: true, // too long to show
		Usage: "the Kubernetes cluster's CA certificate, or any text that identifies it; only a hash is used",
		set:   func(c *Config, v string) error { c.Kubernetes = shortHash(v); return nil }},
	{Name: "join", Common: true, Repeatable: true, Arg: "HOST[:PORT][,…]", excludedFrom: []string{"dev"},
		Usage: "gossip addresses of other sidecars, or a DNS name that resolves to them; requires --cluster",
		set:   func(c *Config, v string) error { return parseJoinAddrs(&c.Peers.Join, v) }},
	{Name: "bootstrap-expect", Common: true, Default: "0", Arg: "N", excludedFrom: []string{"dev"},
		Usage: "with --join, bootstrap a new cluster once N empty sidecars have found each other and no existing " +
			"cluster; 0 only joins",
		set: func(c *Config, v string) error { return parseInt(&c.Peers.BootstrapExpect, v, 0, 1000) }},
	{Name: "bootstrap-arbiter", Common: true, Arg: "upstream", excludedFrom: []string{"dev"},
		Usage: "with --join, use a topic in the upstream cluster to elect the sidecar that bootstraps a new cluster",
		set: func(c *Config, v string) error {
			c.Peers.Arbiter = v != ""
			if !c.Peers.Arbiter {
				return nil
			}
			return OneOf(v, "upstream")
		}},
	{Name: "auto-recover", Default: "false", excludedFrom: []string{"dev"}, IsBool: true,
		Usage: "with --join, recover automatically from a lost quorum once the upstream cluster confirms that no " +
			"sidecar is active; set it on every sidecar",
		set: func(c *Config, v string) error { return parseBool(&c.Peers.AutoRecover, v) }},
	{Name: "auto-recover-wait", Default: "0s", Arg: "TIME", excludedFrom: []string{"dev"},
		Usage: "with --auto-recover, how long a survivor that may lack commits waits for the lost sidecars; " +
			"at least 5m30s if offsets may be private",
		set: func(c *Config, v string) error { return ParseDuration(&c.Peers.RecoverWait, v, 0, 24*time.Hour) }},
	{Name: "gossip", Default: defaultGossip, Arg: "ADDR:PORT", excludedFrom: []string{"dev"},
		Usage: "listen address for peer discovery (TCP and UDP)",
		set:   func(c *Config, v string) error { return parseListenAddr(&c.Peers.Gossip, v, false) }},
	{Name: "peer", Default: defaultPeer, Arg: "ADDR:PORT", excludedFrom: []string{"dev"},
		Usage: "listen address for replication and for requests forwarded by peers",
		set:   func(c *Config, v string) error { return parseListenAddr(&c.Peers.Peer, v, false) }},
	{Name: "advertise", Arg: "HOST", excludedFrom: []string{"dev"},
		EmptyMeans: map[string]string{"run": "the --gossip address, or $POD_IP"},
		Usage:      "host name or IP address advertised to peers",
		set:        func(c *Config, v string) error { return parseHost(&c.Peers.Advertise, v) }},
	{Name: "role", Default: "auto", Arg: "auto|client|anchor", excludedFrom: []string{"dev"},
		Usage: "auto stores a replica of the log when the cluster needs one; client never does and needs no disk; " +
			"anchor is preferred as a voter, for sidecars with a persistent volume",
		set: func(c *Config, v string) error {
			c.Peers.Role = strings.TrimPrefix(v, "auto")
			return OneOf(v, "auto", replicate.RoleClient, replicate.RoleAnchor)
		}},
	{Name: "max-voters", Default: "3", Arg: "3|5", excludedFrom: []string{"dev"},
		Usage: "maximum number of voters; 3 voters tolerate one failure, 5 tolerate two",
		set: func(c *Config, v string) error {
			c.Peers.MaxVoters, _ = strconv.Atoi(v)
			return OneOf(v, "3", "5")
		}},
	{Name: "commit-acks", Default: "all", Arg: "all|quorum", excludedFrom: []string{"dev"},
		Usage: "acknowledge a commit once it is on disk on all in-sync replicas (all) or on a majority of the voters " +
			"(quorum)",
		set: func(c *Config, v string) error {
			c.Peers.Quorum = v == "quorum"
			return OneOf(v, "all", "quorum")
		}},
	{Name: "zone", Arg: "NAME", excludedFrom: []string{"dev"},
		Usage: "availability zone of this sidecar; voters are spread across zones",
		set:   func(c *Config, v string) error { return parseTag(&c.Peers.Zone, v) }},
	{Name: "machine", Arg: "NAME", excludedFrom: []string{"dev"},
		EmptyMeans: map[string]string{"run": "$NODE_NAME, or the host name"},
		Usage:      "machine that this sidecar runs on; voters are spread across machines",
		set:        func(c *Config, v string) error { return parseTag(&c.Peers.Machine, v) }},
	{Name: "spot", Default: "false", excludedFrom: []string{"dev"}, IsBool: true,
		Usage: "mark this machine as preemptible, so that other sidecars are preferred as voters",
		set:   func(c *Config, v string) error { return parseBool(&c.Peers.Spot, v) }},
	{Name: "revision", Arg: "NAME", excludedFrom: []string{"dev"},
		Usage: "deployment revision, such as the pod-template-hash; during a rollout, " +
			"sidecars of the newest revision are preferred as voters",
		set: func(c *Config, v string) error { return parseTag(&c.Peers.Revision, v) }},
	{Name: "peer-cert", Arg: "FILE", excludedFrom: []string{"dev"},
		Usage: "TLS certificate for --peer (PEM); reloaded when the file changes",
		set:   func(c *Config, v string) error { c.Peers.CertFile = v; return nil }},
	{Name: "peer-key", Arg: "FILE", excludedFrom: []string{"dev"},
		Usage: "private key for --peer-cert (PEM)",
		set:   func(c *Config, v string) error { c.Peers.KeyFile = v; return nil }},
	{Name: "peer-ca", Arg: "FILE", excludedFrom: []string{"dev"},
		Usage: "CA certificates used to verify peers (PEM)",
		set:   func(c *Config, v string) error { c.Peers.CAFile = v; return nil }},
	{Name: "gossip-key-file", Arg: "FILE", excludedFrom: []string{"dev"},
		Usage: "gossip encryption keys, one per line, each 16, 24 or 32 bytes in base64; " +
			"the first encrypts and all decrypt; reloaded when the file changes",
		set: func(c *Config, v string) error { c.Peers.GossipKeyFile = v; return nil }},
	{Name: "join-token", Arg: "TEXT", excludedFrom: []string{"dev"}, secret: true,
		Usage: "the join token itself, which ps shows to other users; prefer --join-token-file or the environment variable",
		set:   func(c *Config, v string) error { c.Peers.Token = v; return nil }},
	{Name: "join-token-file", Common: true, Arg: "FILE", excludedFrom: []string{"dev"},
		Usage: "file with the join token, a secret shared by all sidecars of the cluster; " +
			"secures --gossip and --peer without certificates",
		set: func(c *Config, v string) error { c.Peers.TokenFile = v; return nil }},
	{Name: "insecure-peers", Default: "false", excludedFrom: []string{"dev"}, IsBool: true,
		Usage: "allow --gossip and --peer on any address without certificates or a join token",
		set:   func(c *Config, v string) error { return parseBool(&c.Peers.Insecure, v) }},
	{Name: "http", Common: true, Default: "127.0.0.1:19090", Arg: "ADDR:PORT|off",
		Usage:       "listen address for health checks and metrics: /startup /livez /readyz /metrics",
		ClientUsage: "health check address of the sidecar to query (its --http)",
		set:         func(c *Config, v string) error { return parseListenAddr(&c.Admin.HTTP, v, true) }},
	{Name: "metrics-compat", Default: "none", Repeatable: true, Arg: "FAMILY[,…]|none",
		Usage: "also export group metrics under the names that these tools use: " +
			strings.Join(tracing.Families, ", "),
		set: func(c *Config, v string) error { return parseMetricFamilies(&c.MetricFamilies, v) }},
	{Name: "metrics-max-partitions", Default: "10000", Arg: "N",
		Usage: "maximum number of partitions with their own series in /metrics; above it, " +
			"only totals per group and topic are exported, and if those exceed both N and 10,000, " +
			"only the number of groups",
		set: func(c *Config, v string) error { return parseInt(&c.Lag.MaxPartitions, v, 0, math.MaxInt32) }},
	{Name: "lag-every", Default: "10s", Arg: "TIME",
		Usage: "interval between measurements of group lag and status; 0s disables them",
		set:   func(c *Config, v string) error { return ParseDuration(&c.Lag.Every, v, 0, time.Hour) }},
	{Name: "liveness-stall", Default: "1m", Arg: "TIME",
		Usage: "minimum time that a consumer must be stalled before /livez?consumers fails; at least 30s, " +
			"and longer than its slowest batch",
		set: func(c *Config, v string) error {
			return ParseDuration(&c.Admin.LivenessStall, v, lag.MinStallWindow, 24*time.Hour)
		}},
	{Name: "strict-ready", Default: "false", IsBool: true,
		Usage: "make /readyz also require the upstream cluster and an active coordinator; " +
			"an outage of either then makes every sidecar unready",
		set: func(c *Config, v string) error { return parseBool(&c.Admin.StrictReady, v) }},
	{Name: "admin", Default: "127.0.0.1:19091", Arg: "ADDR:PORT|off",
		Usage: "listen address for the dashboard and admin API, loopback only: " +
			"/ /status /members /groups /debug/pprof/",
		ClientUsage: "admin address of the sidecar to query (its --admin, shown in its \"ready\" log line)",
		set:         func(c *Config, v string) error { return parseListenAddr(&c.Admin.Admin, v, true) }},
	{Name: "quitquitquit", Default: "false", IsBool: true,
		Usage: "stop the sidecar on a plain POST to /quitquitquit at --admin, for batch jobs; " +
			"any local process can send one",
		set: func(c *Config, v string) error { return parseBool(&c.Admin.Quit, v) }},
	{Name: "upstream-offsets", Common: true, Default: "mirror", Repeatable: true, Arg: "MODE[,PATTERN=MODE…]",
		excludedFrom: []string{"dev"},
		Usage: "how to treat offsets in the upstream cluster: " +
			"mirror imports them on a group's first use and writes commits back; " +
			"import only imports them; off ignores them; passthrough leaves groups upstream until 'adopt'. " +
			"A pattern sets the mode of matching groups: test-*=off",
		set: func(c *Config, v string) error { return parseOffsetModes(&c.Mirror.Modes, v) }},
	{Name: "require-import", Default: "true", IsBool: true, excludedFrom: []string{"dev"},
		Usage: "refuse a group, or its commits in a topic, on which the sidecars lack the Read ACL; " +
			"with false, it runs without its offsets in the upstream cluster, and can skip records",
		set: func(c *Config, v string) error { return parseBool(&c.Mirror.RequireImport, v) }},
	{Name: "direct-consumers", Default: "handover", Arg: "handover|reject", excludedFrom: []string{"dev"},
		Usage: "what happens when a consumer joins one of the sidecars' groups directly on the brokers: " +
			"handover migrates the group upstream until all its members use sidecars again; reject makes Kafka refuse it",
		set: func(c *Config, v string) error {
			c.Mirror.RejectDirect = v == "reject"
			return OneOf(v, "handover", "reject")
		}},
	{Name: "mirror-every", Default: "auto", Arg: "TIME|auto", excludedFrom: []string{"dev"},
		Usage: "target delay for writing committed offsets to the upstream cluster; " +
			"auto is 250ms, and up to 5s under load",
		set: func(c *Config, v string) error {
			c.Mirror.Promptly = v == "auto"
			if c.Mirror.Promptly {
				v = "5s"
			}
			return ParseDuration(&c.Mirror.Every, v, 10*time.Millisecond, time.Hour)
		}},
	{Name: "offsets-topic", Default: "sidecar", Arg: "sidecar|upstream",
		Usage: "source of the __consumer_offsets topic that clients read: the sidecars' log or the upstream cluster; " +
			"use the same value on every sidecar",
		set: func(c *Config, v string) error {
			c.Coordinator.Group.LocalOffsetsTopic = v == "sidecar"
			return OneOf(v, "sidecar", "upstream")
		}},
	{Name: "start", Repeatable: true, Arg: "GROUP/TOPIC=POSITION[,…]",
		Usage: "start position in partitions without a committed offset: earliest, latest, an offset, a time, " +
			"or a relative time such as -2h. GROUP and TOPIC may contain * and ?. If no rule matches, " +
			"the client decides. Use the same value on every sidecar",
		set: func(c *Config, v string) error { return parseStartRules(&c.Coordinator.Starts, v) }},
	{Name: "commit-timeout", Default: "5s", Arg: "TIME",
		Usage: "maximum time for a commit to become durable before the client gets a retriable error; " +
			"slow brokers add up to 10s",
		set: func(c *Config, v string) error {
			return ParseDuration(&c.Coordinator.CommitTimeout, v, time.Millisecond, time.Hour)
		}},
	{Name: "fsync", Default: "always", Arg: "always|never",
		Usage: "whether to sync commits to disk; with never, " +
			"a crash of one machine (not of the process) can lose an acknowledged commit, even with peers",
		set: func(c *Config, v string) error {
			c.Replicate.Fsync = v == "always"
			return OneOf(v, "always", "never")
		}},
	{Name: "raft-timeout", Default: "1s", Arg: "TIME",
		Usage: "Raft election timeout",
		set: func(c *Config, v string) error {
			return ParseDuration(&c.Replicate.RaftTimeout, v, 20*time.Millisecond, time.Minute)
		}},
	{Name: "max-frame", Default: "100MiB", Arg: "SIZE",
		Usage: "maximum size of a client request",
		set:   func(c *Config, v string) error { return parseSize(&c.Proxy.MaxFrame, v, 1<<10, 1<<31-1) }},
	{Name: "max-inflight", Default: "64", Arg: "N",
		Usage: "maximum number of in-flight requests per connection, up to 64",
		set:   func(c *Config, v string) error { return parseInt(&c.Proxy.MaxInflight, v, 1, 64) }},
	{Name: "max-connections", Default: "4096", Arg: "N",
		Usage: "maximum number of client connections; reduced if the open file limit (ulimit -n) is too low",
		set:   func(c *Config, v string) error { return parseInt(&c.Proxy.MaxConnections, v, 1, 1<<20) }},
	{Name: "upstream-timeout", Default: "30s", Arg: "TIME",
		Usage: "timeout for a broker's response, in addition to the request's own wait time",
		set: func(c *Config, v string) error {
			return ParseDuration(&c.Proxy.UpstreamTimeout, v, 100*time.Millisecond, time.Hour)
		}},
	{Name: "group-initial-rebalance-delay", Default: "3s", CommandDefaults: map[string]string{"dev": "0s"}, Arg: "TIME",
		Usage: "time that a group's first rebalance waits for more members",
		set: func(c *Config, v string) error {
			return ParseDuration(&c.Coordinator.Group.InitialRebalanceDelay, v, 0, time.Hour)
		}},
	{Name: "group-min-session-timeout", Default: "6s", Arg: "TIME",
		Usage: "minimum session.timeout.ms that a member may request" + fromBrokers,
		set: func(c *Config, v string) error {
			return ParseDuration(&c.Coordinator.Group.MinSessionTimeout, v, time.Millisecond, 24*time.Hour)
		}},
	{Name: "group-max-session-timeout", Default: "30m", Arg: "TIME",
		Usage: "maximum session.timeout.ms that a member may request" + fromBrokers,
		set: func(c *Config, v string) error {
			return ParseDuration(&c.Coordinator.Group.MaxSessionTimeout, v, time.Millisecond, 24*time.Hour)
		}},
	{Name: "group-max-size", Default: "2147483647", Arg: "N",
		Usage: "maximum number of members in a group" + fromBrokers,
		set:   func(c *Config, v string) error { return parseInt(&c.Coordinator.Group.MaxSize, v, 1, math.MaxInt32) }},
	{Name: "group-protocols", Default: "classic,consumer", Arg: "classic[,consumer]",
		Usage: "group protocols offered to clients; consumer is that of KIP-848",
		set:   func(c *Config, v string) error { return parseGroupProtocols(&c.Proxy.ConsumerProtocol, v) }},
	{Name: "group-consumer-session-timeout", Default: "45s", Arg: "TIME",
		Usage: "session timeout of KIP-848 members (group.protocol=consumer)" + fromBrokers,
		set: func(c *Config, v string) error {
			return ParseDuration(&c.Coordinator.Group.Consumer.SessionTimeout, v, 10*time.Millisecond, 24*time.Hour)
		}},
	{Name: "group-consumer-min-session-timeout", Default: "45s", Arg: "TIME",
		Usage: "minimum consumer.session.timeout.ms that a group may set" + fromBrokers,
		set: func(c *Config, v string) error {
			return ParseDuration(&c.Coordinator.Group.Consumer.MinSessionTimeout, v, 10*time.Millisecond, 24*time.Hour)
		}},
	{Name: "group-consumer-max-session-timeout", Default: "1m", Arg: "TIME",
		Usage: "maximum consumer.session.timeout.ms that a group may set" + fromBrokers,
		set: func(c *Config, v string) error {
			return ParseDuration(&c.Coordinator.Group.Consumer.MaxSessionTimeout, v, 10*time.Millisecond, 24*time.Hour)
		}},
	{Name: "group-consumer-heartbeat-interval", Default: "2s", Arg: "TIME",
		Usage: "heartbeat interval of KIP-848 members, " +
			"which sets how soon they notice a rebalance and is librdkafka's request timeout; " +
			"capped at a third of the session timeout; rises to 5s in groups of over 4,000 members",
		set: func(c *Config, v string) error {
			return ParseDuration(&c.Coordinator.Group.Consumer.HeartbeatInterval, v, 10*time.Millisecond, 24*time.Hour)
		}},
	{Name: "group-consumer-min-heartbeat-interval", Default: "500ms", Arg: "TIME",
		Usage: "minimum consumer.heartbeat.interval.ms that a group may set" + fromBrokers + " and lower",
		set: func(c *Config, v string) error {
			consumer := &c.Coordinator.Group.Consumer
			return ParseDuration(&consumer.MinHeartbeatInterval, v, 10*time.Millisecond, 24*time.Hour)
		}},
	{Name: "group-consumer-max-heartbeat-interval", Default: "15s", Arg: "TIME",
		Usage: "maximum consumer.heartbeat.interval.ms that a group may set" + fromBrokers,
		set: func(c *Config, v string) error {
			consumer := &c.Coordinator.Group.Consumer
			return ParseDuration(&consumer.MaxHeartbeatInterval, v, 10*time.Millisecond, 24*time.Hour)
		}},
	{Name: "group-consumer-max-size", Default: "2147483647", Arg: "N",
		Usage: "maximum number of members in a KIP-848 group" + fromBrokers,
		set: func(c *Config, v string) error {
			return parseInt(&c.Coordinator.Group.Consumer.MaxSize, v, 1, math.MaxInt32)
		}},
	{Name: "group-consumer-assignors", Default: "uniform,range", Arg: "NAME[,…]",
		Usage: "assignors that KIP-848 members may select with group.remote.assignor; the first is the default",
		set:   func(c *Config, v string) error { return parseAssignors(&c.Coordinator.Group.Consumer.Assignors, v) }},
	{Name: "group-consumer-migration-policy", Default: "bidirectional", Arg: "bidirectional|upgrade|downgrade|disabled",
		Usage: "whether a non-empty group may convert from the classic to the consumer protocol (upgrade) and back " +
			"(downgrade)",
		set: func(c *Config, v string) error {
			consumer := &c.Coordinator.Group.Consumer
			consumer.Upgrades = v == "bidirectional" || v == "upgrade"
			consumer.Downgrades = v == "bidirectional" || v == "downgrade"
			return OneOf(v, "bidirectional", "upgrade", "downgrade", "disabled")
		}},
	{Name: "offset-metadata-max-bytes", Default: "4096", Arg: "N",
		Usage: "maximum size of a committed offset's metadata" + fromBrokers,
		set: func(c *Config, v string) error {
			return parseInt(&c.Coordinator.Group.OffsetMetadataMaxSize, v, 0, 32767)
		}},
	{Name: "offsets-retention", Default: "7d", Arg: "TIME",
		Usage: "how long to retain the offsets of an empty group" + fromBrokers + " and longer",
		set: func(c *Config, v string) error {
			return ParseDuration(&c.Coordinator.Group.OffsetsRetention, v, time.Second, 100*365*24*time.Hour)
		}},
	{Name: "max-drain", Common: true, Default: "25s", CommandDefaults: map[string]string{"dev": "3s"}, Arg: "TIME",
		Usage: "maximum time to keep serving connected clients after SIGTERM",
		set:   func(c *Config, v string) error { return ParseDuration(&c.MaxDrain, v, 0, 24*time.Hour) }},
	{Name: "trace-data-ratio", Default: "0", Arg: "RATIO",
		Usage: "fraction of data requests and heartbeats to trace, from 0 to 1, " +
			"when tracing is enabled (OTEL_TRACES_EXPORTER)",
		set: func(c *Config, v string) error { return parseRatio(&c.Tracing.DataRatio, v) }},
	{Name: "trace-record-links", Default: "false", IsBool: true,
		Usage: "link each commit's span to the traces of the records it covers; requires decoding fetched records",
		set:   func(c *Config, v string) error { return parseBool(&c.Tracing.RecordLinks, v) }},
	{Name: "log-format", Default: "auto", Arg: "auto|json|text",
		Usage: "log format; auto is text on a terminal or with 'dev --demo', and JSON otherwise",
		set:   func(c *Config, v string) error { c.Log.Format = v; return OneOf(v, "auto", "json", "text") }},
	{Name: "log-level", Default: "info", Arg: "debug|info|warn|error",
		Usage: "minimum level to log",
		set:   func(c *Config, v string) error { c.Log.Level = v; return OneOf(v, "debug", "info", "warn", "error") }},
}

// fromBrokers ends the usage of the settings in group.BrokerLimits.
const fromBrokers = "; if unset, the brokers' value where it is readable"
