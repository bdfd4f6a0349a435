package upstream_test

import (
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// write writes a file for the test and returns its path.
func write(t *testing.T, name, text string) string {
	t.Helper()
	if !filepath.IsAbs(name) {
		name = filepath.Join(t.TempDir(), name)
	}
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// The client's own connections and relay connections both log in, and both pick up changes to the file.
func TestSASLMechanismsOverTLS(t *testing.T) {
	server := httptest.NewTLSServer(nil) // its certificate is valid for 127.0.0.1
	defer server.Close()
	ca := write(t, "ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	const java = "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location=%s\nsasl.mechanism=%s\n" +
		"sasl.jaas.config=org.example.LoginModule required \\\n   username=\"app\" \\\n   password=\"%s\";\nssl.endpoint.identification.algorithm=\ngroup.id=not-ours\n"
	const librdkafka = "security.protocol=sasl_ssl\nssl.ca.location=%s\nsasl.mechanisms=%s\nsasl.username=app\nsasl.password=%s\nssl.endpoint.identification.algorithm=none\n"
	for mechanism, text := range map[string]string{"PLAIN": java, "SCRAM-SHA-256": librdkafka, "SCRAM-SHA-512": java} {
		file := write(t, "client.properties", fmt.Sprintf(text, ca, mechanism, "s3=cr;et"))
		runFixture(t, nil, []string{seed}, func(w *fixture) {
			w.startCluster(1, kfake.EnableSASL(), kfake.Superuser(mechanism, "app", "s3=cr;et"), kfake.TLS(server.TLS), kfake.SeedTopics(1, "orders"))
			security, err := auth.Load(file)
			if err != nil {
				t.Fatal(err)
			}
			client, err := upstream.New(upstream.Config{
				Seeds:    []string{seed},
				Security: security,
				Dialer:   w.network.DialContext,
				Logger:   slog.New(slog.NewTextHandler(&w.log, nil)),
			})
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			ask := func() error {
				req := kmsg.NewPtrHeartbeatRequest()
				req.Version, req.Group = 4, "g"
				_, err := client.Relay(w.t.Context(), "client", "g", req, time.Time{})
				return err
			}
			if err := ask(); err != nil {
				t.Errorf("%s: %v", mechanism, err)
			}
			write(t, file, fmt.Sprintf(text, ca, mechanism, "guessed"))
			time.Sleep(time.Minute)
			if err := ask(); err == nil {
				t.Errorf("%s: the changed password was not picked up", mechanism)
			}
			write(t, file, "security.protocol=SASL_SSL\n") // a half-written file
			for range 2 {
				time.Sleep(time.Minute)
				if !security.UsesSASL() {
					t.Error("an invalid file replaced the previous settings")
				}
			}
			if n := strings.Count(w.log.String(), "cannot reload --upstream-config"); n != 1 {
				t.Errorf("the failed reload was logged %d times, want 1:\n%s", n, w.log.String())
			}
		})
	}
}

// Amazon MSK reports expired credentials as a missing ACL, until the client logs in again.
func TestDenialCountsOnlyAfterANewLogin(t *testing.T) {
	security, err := auth.Load(write(t, "client.properties",
		"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=app\nsasl.password=secret\n"))
	if err != nil {
		t.Fatal(err)
	}
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.EnableSASL(), kfake.Superuser("PLAIN", "app", "secret"))
		client, err := upstream.New(upstream.Config{
			Seeds: []string{seed}, Security: security, Dialer: w.network.DialContext, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			w.t.Fatal(err)
		}
		defer client.Close()
		var logins, deniedUpTo atomic.Int32
		w.kafka.ControlKey(int16(kmsg.SASLHandshake), func(kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			logins.Add(1)
			return nil, nil, false
		})
		w.kafka.ControlKey(int16(kmsg.DescribeGroups), func(req kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			return api.ErrorResponse(req, kerr.GroupAuthorizationFailed.Code), nil, logins.Load() <= deniedUpTo.Load()
		})
		isDenied := func() bool {
			response, err := client.Request(w.t.Context(), &kmsg.DescribeGroupsRequest{Groups: []string{"g"}})
			if err != nil {
				w.t.Fatal(err)
			}
			return api.HasError(response, kerr.GroupAuthorizationFailed.Code)
		}
		isDenied()
		time.Sleep(time.Second)
		if deniedUpTo.Store(logins.Load()); isDenied() {
			w.t.Error("an expired login was taken for a missing ACL")
		}
		before := logins.Load()
		if deniedUpTo.Store(math.MaxInt32); !isDenied() || logins.Load() != before {
			w.t.Errorf("a missing ACL was not reported, or took %d more logins", logins.Load()-before)
		}
	})
}

// Amazon MSK limits the rate of logins, and reports that with the error code of a wrong password.
func TestThrottledLoginBacksOff(t *testing.T) {
	file := write(t, "client.properties",
		"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=app\nsasl.password=secret\n")
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.EnableSASL(), kfake.Superuser("PLAIN", "app", "secret"))
		var throttled atomic.Int32
		until := time.Now().Add(20 * time.Second)
		w.kafka.ControlKey(int16(kmsg.SASLAuthenticate), func(req kmsg.Request) (kmsg.Response, error, bool) {
			if w.kafka.KeepControl(); time.Now().After(until) {
				return nil, nil, false
			}
			throttled.Add(1)
			resp := req.ResponseKind().(*kmsg.SASLAuthenticateResponse)
			resp.ErrorCode, resp.ErrorMessage = kerr.SaslAuthenticationFailed.Code, new("[446c81dc]: Too many connects")
			return resp, nil, true
		})
		security, err := auth.Load(file)
		if err != nil {
			w.t.Fatal(err)
		}
		w.client, err = upstream.New(upstream.Config{
			Seeds: []string{seed}, Security: security, Dialer: w.network.DialContext,
			Logger: slog.New(slog.NewTextHandler(&w.log, nil)),
		})
		if err != nil {
			w.t.Fatal(err)
		}
		defer w.client.Close()
		w.run()
		time.Sleep(time.Until(until))
		if n := throttled.Load(); n > 21 {
			w.t.Errorf("%d logins in 20s", n)
		}
		err = w.client.Err()
		if errors.Is(err, kerr.SaslAuthenticationFailed) || errors.Is(err, upstream.ErrLoginRejected) ||
			w.client.Unreachable() || !strings.Contains(upstream.Hint(err), "credentials are not at fault") {
			w.t.Errorf("got %v, with the hint %q", err, upstream.Hint(err))
		}
		if log := w.log.String(); strings.Count(log, "level=WARN") != 1 || !strings.Contains(log, "throttling logins") {
			w.t.Errorf("want one warning:\n%s", log)
		}
		if time.Sleep(10 * time.Second); w.client.Err() != nil {
			w.t.Error(w.client.Err())
		}
	})
}
