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
// The SASL mechanisms are PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER. Keys and certificates may be PEM, JKS or
// PKCS12.
//
// # Files
//
//	config.go            Config: reloading, the TLS handshake and the SASL exchange
//	credentials.go       one read of the properties file and the files that it refers to
//	properties.go        the syntax of java.util.Properties
//	providers.go         ${provider:path:key} variables (config.providers)
//	sasl.go, jaas.go     the SASL mechanism and sasl.jaas.config
//	oauth.go             OAUTHBEARER tokens and extensions
//	tls.go               ssl.* properties and broker certificate verification
//	keystore.go          JKS and PKCS12 stores
//	pem.go, pbes1.go     PEM blocks and encrypted private keys
package auth
