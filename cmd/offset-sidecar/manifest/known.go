package manifest

import (
	"regexp"
	"sync"
)

// meaning is a conclusion that can be drawn from a piece of a manifest.
type meaning int

const (
	// These apply to the name of a variable, a flag, or a key inside a value.
	brokersName   meaning = iota // any address in its value is a broker's
	addressName                  // together with brokersName: its value is nothing but addresses
	hostName                     // its value is a broker's host
	portName                     // its value is a broker's port
	protocolName                 // its value is a security.protocol
	tlsSwitchName                // its value turns TLS to Kafka on or off
	protectedName                // its value is never changed
	serverName                   // only a broker has this setting
	nestedName                   // it may be the last part of a protocolName or tlsSwitchName
	kafkaName                    // it has a word that ties it to Kafka
	loginName                    // its value fits the client property in the row's detail

	// These apply to one word of such a name.
	commonWord // it does not tell one cluster from another
	roleWord   // it names one of an application's clients

	// These apply to HOST:PORT. The detail says what is at that address.
	brokerAddress    // probably a broker
	tlsAddress       // it needs TLS
	likelyTLSAddress // it often needs TLS
	noArbiterAddress // it rejects the name of the election topic

	// This applies to HOST:PORT too. The detail has the client properties that the service expects.
	loginAddress

	// These apply to an image without its tag.
	brokerImage    // it runs a broker, unless it is given another command
	bystanderImage // it is not a Kafka consumer

	brokerCommand // of a command line
	brokerKind    // of API VERSION/KIND: an operator turns the object into brokers
	meshProxy     // of a container's name
	kafkaScheme   // of a URL's scheme: a broker may follow it
	otherService  // of NAME=HOST:PORT: it is not a broker, even on a broker's port
	securityHint  // of NAME=VALUE: Kafka may need TLS or a login

	loginSwitchedOff // of NAME=VALUE: the application does not use its user name and password
	storeFile        // of a path or NAME=PATH: it is a key store or a trust store
	pemFile          // of the same: it has no store password
)

// kafkaWord matches the part of a name that ties it to Kafka.
const kafkaWord = `(kafka|redpanda|confluent|msk|event_?hubs?)`

// known is everything that is recognized in a manifest. Patterns ignore case, and the first matching row applies.
var known = []struct {
	means   meaning
	pattern string
	detail  string
}{
	{brokersName, `bootstrap[-_.]?servers?$`, ""},
	{brokersName, `(kafka|redpanda)$`, ""},
	{brokersName, `(kafka|redpanda)[-_.]?(\w*brokers?\w*|bootstrap\w*|addr\w*)$`, ""},
	{brokersName, `(kafka|redpanda)[-_.]?(server|url|host|endpoint|node)s?$`, ""},
	{addressName, `(kafka|redpanda|bootstrap|servers[-_.]?config)$`, ""},
	{addressName, `(broker|server|host|node|endpoint|ur[il]|addr|address|addresse|connect)s?([-_.]?list)?$`, ""},
	{hostName, `(kafka|redpanda)[-_.]?((broker|bootstrap)[-_.]?)?host(name)?$`, ""},
	{portName, `(kafka|redpanda)[-_.]?((broker|bootstrap)[-_.]?)?port$`, ""},
	{protocolName, `(security|kafka)[-_.]*protocol([-_.]config)?$`, ""},
	{tlsSwitchName, `(kafka|redpanda)[-_.]*(net[-_.]|use[-_.]?|enable[-_.]?)?(tls|ssl)([-_.]*enabled?)?$`, ""},
	{protectedName, `listeners$|advertised?[-_.]|controller[-_.]quorum`, ""},
	{protectedName, `password$`, ""},
	{protectedName, `^keda_upstream$`, ""},
	{serverName, `^kafka_(cfg_)?(advertised_listeners|advertised_host_name|process_roles)$`, ""},
	{serverName, `^kafka_(cfg_)?(listener_security_protocol_map|controller_quorum_voters)$`, ""},
	{nestedName, `(protocol([-_.]config)?|tls|ssl|enabled?)$`, ""},
	{kafkaName, kafkaWord, ""},

	{loginName, `registry|^server[_.]`, ""}, // these are for other connections
	{loginName, `sasl[_.]*login[_.]*callback[_.]*handler[_.]*class$`, "sasl.login.callback.handler.class"},
	{loginName, `oauthbearer[_.]*token[_.]*endpoint[_.]*url$`, "sasl.oauthbearer.token.endpoint.url"},
	{loginName, `oauthbearer[\w.]*client[_.]*id$`, "sasl.oauthbearer.client.id"},
	{loginName, `oauthbearer[\w.]*client[_.]*secret$`, "sasl.oauthbearer.client.secret"},
	{loginName, `oauthbearer[_.]*scope$`, "sasl.oauthbearer.scope"},
	{loginName, `oauthbearer[_.]*extensions$`, "sasl.oauthbearer.extensions"},
	{loginName, `oauth`, ""}, // these are for the token endpoint
	{loginName, `sasl[_.]*mechanisms?$`, "sasl.mechanism"},
	{loginName, `jaas[_.]*config$`, "sasl.jaas.config"},
	{loginName, `^kafka_apikey$`, "sasl.password"}, // IBM Event Streams
	{loginName, `(sasl|scram|` + kafkaWord + `)[_.]*(plain_)?(user(name)?|api_?key)$`, "sasl.username"},
	{loginName, `(sasl|scram|` + kafkaWord + `)[_.]*(plain_)?(pass(word)?|api_?secret|secret_key)$`, "sasl.password"},
	{loginName, `trust_?store[_.]*certificates$|ssl[_.]*ca[_.]*pem$`, "ssl.truststore.certificates"},
	{loginName, `^(kafka_(ssl_|tls_)?)?ca(_ce?rt)?$`, "ssl.truststore.certificates"},
	{loginName, `trust_?store[_.]*(location|path|file)$`, "ssl.truststore.location"},
	{loginName, `(ssl|tls|kafka)[_.]*ca[_.]*(cert_)?(location|path|file)$`, "ssl.truststore.location"},
	{loginName, `trust_?store[_.]*(password|pwd)$`, "ssl.truststore.password"},
	{loginName, `key_?store[_.]*(location|path|file)$`, "ssl.keystore.location"},
	{loginName, `key_?store[_.]*(password|pwd)$`, "ssl.keystore.password"},
	{loginName, `key_?store[_.]*certificate[_.]*chain$|^user_crt$`, "ssl.keystore.certificate.chain"},
	{loginName, `key_?store[_.]*key$|^user_key$`, "ssl.keystore.key"},
	{loginName, `ssl[_.]*certificate[_.]*location$`, "ssl.certificate.location"},
	{loginName, `ssl[_.]*key[_.]*location$`, "ssl.key.location"},
	{loginName, `ssl[_.]*key[_.]*password$`, "ssl.key.password"},
	{loginName, `endpoint[_.]*identification[_.]*algorithm$`, "ssl.endpoint.identification.algorithm"},

	{commonWord, `^(kafka|redpanda|spring|java|tool|opts|options|properties|config|list)$`, ""},
	{commonWord, `^(bootstrap)?(broker|server|host|hostname|port|node|endpoint|ur[il]|addr|address|addresse)?s?$`, ""},
	{commonWord, `^(security|protocol|securityprotocol|tls|ssl|net|use|enabled?)$`, ""},
	{roleWord, `^(consumer|producer|admin|streams)$`, ""},

	{brokerAddress, `:\d?909[2-8]$`, ""},
	{kafkaScheme, `^(kafka.*|tcp|tls|` + protocolSyntax + `)$`, ""},
	{otherService, `alertmanager|prometheus|pushgateway|kapacitor|grpc`, ""},
	{otherService, `=(0\.0\.0\.0|127\.0\.0\.1|localhost|\[::1?\]):`, ""},
	{tlsAddress, `\.confluent\.cloud:\d+$`, "Confluent Cloud"},
	{tlsAddress, `\.servicebus\.windows\.net:\d+$`, "Azure Event Hubs"},
	{tlsAddress, `\.kafka(-serverless)?\.[\w-]+\.amazonaws\.com(\.cn)?:9[01]9[468]$`, "a secured port of Amazon MSK"},
	{tlsAddress, `\.managedkafka\..*\.goog:\d+$`, "Google's managed Kafka"},
	{tlsAddress, `\.aivencloud\.com:\d+$`, "Aiven"},
	{tlsAddress, `\.cloud\.redpanda\.com:\d+$`, "Redpanda Cloud"},
	{tlsAddress, `\.eventstreams\.cloud\.ibm\.com:\d+$`, "IBM Event Streams"},
	{tlsAddress, `:443$`, "on port 443"},
	{likelyTLSAddress, `:909[3468]$`, ""},
	{noArbiterAddress, `\.servicebus\.windows\.net:\d+$`, "Azure Event Hubs"},
	{loginAddress, `\.confluent\.cloud:\d+$`, "sasl.mechanism=PLAIN"},
	{loginAddress, `\.servicebus\.windows\.net:\d+$`, "sasl.mechanism=PLAIN sasl.username=$ConnectionString"},
	{loginAddress, `\.amazonaws\.com(\.cn)?:9[01]96$`, "sasl.mechanism=SCRAM-SHA-512"},
	{loginAddress, `\.amazonaws\.com(\.cn)?:9[01]98$`, "sasl.mechanism=AWS_MSK_IAM"},

	{brokerImage, `(^|/)(apache|bitnami\w*|wurstmeister|strimzi|debezium|ubuntu)/kafka(-native)?$`, ""},
	{brokerImage, `(^|/)(cp-kafka|cp-enterprise-kafka|cp-server|confluent-local|redpanda)$`, ""},
	{bystanderImage, `(^|/)(postgres(ql)?|mysql|mariadb|mongo(db)?|redis|valkey|memcached|cassandra)$`, ""},
	{bystanderImage, `(^|/)((cp-)?zookeeper|etcd|elasticsearch|opensearch|rabbitmq|grafana|prometheus)$`, ""},
	{brokerCommand, `kafka-server-start|\bredpanda start\b|advertised[._]listeners=|--advertise-kafka-addr`, ""},
	{brokerKind, `^(kafka\.strimzi\.io|platform\.confluent\.io)/\w+/Kafka$`, ""},
	{brokerKind, `^cluster\.redpanda\.com/\w+/Redpanda$`, ""},
	{meshProxy, `^(istio-proxy|linkerd-proxy|kuma-sidecar|consul-dataplane)$`, ""},
	{securityHint, `sasl|jaas|trust[-_]?store`, ""},
	{securityHint, kafkaWord + `[\w.-]*(password|api_?key|secret|ssl|tls|ca_ce?rt)`, ""},
	{loginSwitchedOff, `(sasl|` + kafkaWord + `[\w.]*auth[a-z]*)([_.]*(enabled?|type|mechanism))?=(false|no|none|0)$`, ""},
	{storeFile, `store|\.(jks|p12|pfx|pkcs12)$`, ""},
	{pemFile, `\.(pem|crt|cer|cert|key)$`, ""},
}

// knownPatterns has the pattern of each row of known. They are compiled on demand, so that a running sidecar does not
// keep them in memory.
var knownPatterns = sync.OnceValue(func() (patterns []*regexp.Regexp) {
	for _, row := range known {
		patterns = append(patterns, regexp.MustCompile("(?i)"+row.pattern))
	}
	return patterns
})

// find returns the detail of the first row that gives text this meaning.
func (m meaning) find(text string) (detail string, found bool) {
	for i, row := range known {
		if row.means == m && knownPatterns()[i].MatchString(text) {
			return row.detail, true
		}
	}
	return "", false
}

// matches reports whether text has this meaning.
func (m meaning) matches(text string) bool {
	_, found := m.find(text)
	return found
}
