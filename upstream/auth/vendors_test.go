package auth

import (
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
)

func TestRedpandasKerberosExchangeIsNamed(t *testing.T) {
	_, _, err := serviceTicket{}.Challenge(nil)
	if !errors.Is(err, kerr.UnsupportedSaslMechanism) || !strings.Contains(err.Error(), "Redpanda") {
		t.Errorf("got %v", err)
	}
}

func TestAWSProfileOverridesRole(t *testing.T) {
	var creds credentials
	err := loadMSK(&creds, map[string]string{"awsProfileName": "p", "awsRoleArn": "arn", "awsRoleAccessKeyId": "id"})
	if err != nil {
		t.Fatal(err)
	}
	if options := creds.mechanism.(*mskMechanism).options; len(options) != 1 || creds.user == "arn" {
		t.Errorf("logs in as %s, with %v", creds.user, options)
	}
}
