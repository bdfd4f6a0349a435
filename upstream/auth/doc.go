// Package auth reads a Kafka client properties file and applies its TLS and SASL settings to connections. It accepts
// the keys of both the Java client and librdkafka, so an application's existing file can be used as it is. Properties
// that do not concern TLS or SASL are ignored.
//
// [Load] returns a [Config]. Pass [Config.Opts] to a franz-go client, or connect with [Config.Dialer] and then log in
// with [Config.Authenticate]. A nil *Config means plaintext without a login.
//
// A Config rereads its files when it is used, at most every 10 s, so new connections pick up rotated passwords and
// certificates. If a reload fails, or would turn TLS or SASL on or off, the previous settings stay in use.
//
// The SASL mechanisms are PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, GSSAPI and AWS_MSK_IAM. Keys and
// certificates may be PEM, JKS or PKCS12.
//
// Load uses no network. Tokens, tickets and AWS credentials are requested by the first login that needs them, and are
// renewed halfway through their lifetime. If there are none, the login fails with a [CredentialsError] that names the
// server or file at fault. After a broker has throttled a login ([ErrThrottled]), they stay in use, and further logins
// to that broker wait for a second or two.
//
// # Files
//
//	config.go            Config: reloading, the TLS handshake and the SASL exchange
//	credentials.go       one read of the properties file and the files that it refers to
//	outline.go           what a properties file needs from the machine that will use it
//	properties.go        the syntax of java.util.Properties
//	providers.go         ${provider:path:key} variables (config.providers)
//	sasl.go, jaas.go     the SASL mechanism and sasl.jaas.config
//	cache.go             caching and renewing credentials that expire
//	throttle.go          backing off from a broker that limits the rate of logins
//	oauth.go             OAUTHBEARER, and the settings of Kafka's, Strimzi's and Azure's handlers
//	token.go             token files and token endpoints
//	kerberos.go          GSSAPI with a keytab
//	krb5conf.go          krb5.conf
//	msk.go               AWS_MSK_IAM and the AWS SDK
//	tls.go               ssl.* properties and broker certificate verification
//	tlsconn.go           TLSConn: reads many TLS records per system call
//	keystore.go          JKS and PKCS12 stores
//	pem.go, pbes1.go     PEM blocks and encrypted private keys
package auth
