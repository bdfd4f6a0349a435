package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"regexp"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

var jaasLogin = regexp.MustCompile(`username="(.*)" password="(.*)"`)

// loginOptions returns the options for SCRAM-SHA-512 over TLS if KAFKA_SECURITY_PROTOCOL is SASL_SSL. The variables are
// named as in Strimzi's example clients.
func loginOptions() ([]kgo.Opt, error) {
	if os.Getenv("KAFKA_SECURITY_PROTOCOL") != "SASL_SSL" {
		return nil, nil
	}

	login := jaasLogin.FindStringSubmatch(os.Getenv("KAFKA_SASL_JAAS_CONFIG"))
	if login == nil {
		return nil, errors.New("KAFKA_SASL_JAAS_CONFIG has no user name and password")
	}

	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM([]byte(os.Getenv("KAFKA_SSL_TRUSTSTORE_CERTIFICATES")))
	if path := os.Getenv("KAFKA_SSL_TRUSTSTORE_LOCATION"); path != "" {
		certificates, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		trusted.AppendCertsFromPEM(certificates)
	}

	return []kgo.Opt{
		kgo.DialTLSConfig(&tls.Config{RootCAs: trusted}),
		kgo.SASL(scram.Auth{User: login[1], Pass: login[2]}.AsSha512Mechanism()),
	}, nil
}
