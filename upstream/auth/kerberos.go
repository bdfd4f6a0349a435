package auth

import (
	"cmp"
	"context"
	"encoding/asn1"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jcmturner/gokrb5/v8/client"
	"github.com/jcmturner/gokrb5/v8/gssapi"
	"github.com/jcmturner/gokrb5/v8/iana/chksumtype"
	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/iana/nametype"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"
	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/sasl"
)

// aesTypes are the supported encryption types, best first. gokrb5 cannot sign the last step of a login with RC4.
var aesTypes = []int32{
	etypeID.AES256_CTS_HMAC_SHA1_96, etypeID.AES128_CTS_HMAC_SHA1_96,
	etypeID.AES256_CTS_HMAC_SHA384_192, etypeID.AES128_CTS_HMAC_SHA256_128,
}

// kerberosMechanism is GSSAPI (RFC 4752) with a keytab. It keeps one service ticket for each broker. It does not keep
// a gokrb5 client, which would ask the KDC in the middle of a login, without a deadline.
type kerberosMechanism struct {
	user, realm string
	service     string
	keytab      string // read again for each ticket
	conf        *krb5Conf

	mu      sync.Mutex
	tickets map[string]*credentialCache[serviceTicket] // by host
}

// serviceTicket is a ticket with its session key. It is also the sasl.Session of a login with that ticket.
type serviceTicket struct {
	ticket messages.Ticket
	key    types.EncryptionKey
}

// loadKerberos sets up GSSAPI from the options of Krb5LoginModule, or from librdkafka's sasl.kerberos.* properties.
func (c *clientConfig) loadKerberos(creds *credentials, jaas map[string]string) (err error) {
	path, principal, err := c.kerberosIdentity(jaas)
	if err != nil {
		return err
	}

	c.recordPath(path)
	m := &kerberosMechanism{
		service: cmp.Or(jaas["serviceName"], c.get("sasl.kerberos.service.name"), "kafka"),
		keytab:  c.resolvePath(path),
		tickets: map[string]*credentialCache[serviceTicket]{},
	}
	if m.conf, err = c.loadKrb5Conf(); err != nil {
		return err
	}

	m.user, m.realm, _ = strings.Cut(principal, "@")
	m.realm = cmp.Or(m.realm, m.conf.defaults["default_realm"])
	if m.realm == "" {
		return fmt.Errorf("the principal %s has no realm, and %s has no default_realm: write %[1]s@REALM",
			principal, m.conf.path)
	}
	if len(m.conf.kdcs[m.realm]) == 0 && !m.conf.usesDNS() {
		return fmt.Errorf("%s has no kdc for the realm %s: add one under [realms]", m.conf.path, m.realm)
	}
	if _, _, err := m.readKeytab(); err != nil {
		return err
	}

	creds.mechanism = m
	creds.user = m.user + "@" + m.realm
	creds.check = func(ctx context.Context, broker string) (validity, error) {
		return m.ticketCache(broker).check(ctx, broker)
	}
	creds.rejectionFix = "check that the broker's keytab has the current key of " + m.service + "/HOST, " +
		"that its sasl.kerberos.principal.to.local.rules cover the principal, and that the clocks agree"
	return nil
}

// kerberosIdentity returns the path of the keytab, and the principal.
func (c *clientConfig) kerberosIdentity(jaas map[string]string) (path, principal string, err error) {
	path = strings.TrimPrefix(cmp.Or(jaas["keyTab"], c.get("sasl.kerberos.keytab")), "file:")
	principal = cmp.Or(jaas["principal"], c.get("sasl.kerberos.principal"))
	if path == "" || principal == "" {
		err = errors.New(`GSSAPI needs a keytab and a principal, and cannot use a ticket cache or a password: set ` +
			`keyTab="..." principal="..." in sasl.jaas.config, or set sasl.kerberos.keytab and sasl.kerberos.principal`)
	}
	return path, principal, err
}

// readKeytab returns the keytab, and the encryption types of the principal's usable keys.
func (m *kerberosMechanism) readKeytab() (*keytab.Keytab, []int32, error) {
	fail := func(format string, args ...any) (*keytab.Keytab, []int32, error) {
		return nil, nil, &CredentialsError{"the keytab " + m.keytab, fmt.Sprintf(format, args...),
			"list its keys with 'klist -ket', and correct it or the principal"}
	}
	file, err := input.Settings.ReadFile(m.keytab)
	if err != nil {
		return fail("%v", errors.Unwrap(err))
	}
	keys := keytab.New()
	if recovered(func() error { return keys.Unmarshal(file) }) != nil { // gokrb5's error quotes the keys
		return fail("it is damaged, or not a keytab")
	}
	// Of two keys with the same timestamp, gokrb5 takes the first. That must be the later version.
	slices.Reverse(keys.Entries)
	var principals []string
	has := map[int32]bool{}
	for _, entry := range keys.Entries {
		if name := entry.Principal.String(); name == m.user+"@"+m.realm {
			has[entry.Key.KeyType] = true
		} else if !slices.Contains(principals, name) {
			principals = append(principals, name)
		}
	}
	usable := slices.DeleteFunc(slices.Clone(aesTypes), func(t int32) bool { return !has[t] })
	if len(has) == 0 {
		return fail("it has no key of %s@%s, only of %v", m.user, m.realm, principals)
	} else if len(usable) == 0 {
		return fail("it has no AES key of %s@%s, and RC4 and DES are not supported", m.user, m.realm)
	}
	return keys, usable, nil
}

// recovered turns a panic of f into an error. gokrb5 panics on some malformed input.
func recovered(f func() error) (err error) {
	defer func() {
		if recover() != nil {
			err = errors.New("malformed Kerberos data")
		}
	}()
	return f()
}

// ticketCache returns the cache of tickets for a broker.
func (m *kerberosMechanism) ticketCache(broker string) *credentialCache[serviceTicket] {
	host, _, _ := net.SplitHostPort(strings.ToLower(broker))
	host = strings.TrimSuffix(host, ".")
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.tickets[host] == nil {
		cache := &credentialCache[serviceTicket]{
			what: "a ticket for " + m.service + "/" + host,
			fix: fmt.Sprintf("check the KDC's address in %s, that the keytab has the current key of %s@%s, "+
				"that the principal %s/%s exists, and that the clocks agree",
				m.conf.path, m.user, m.realm, m.service, host),
		}
		cache.fetch = func(ctx context.Context, _ string) (ticket serviceTicket, expiry time.Time, err error) {
			err = recovered(func() (err error) {
				ticket, expiry, err = m.requestTicket(ctx, host, cache.setSource)
				return err
			})
			return ticket, expiry, err
		}
		m.tickets[host] = cache
	}
	return m.tickets[host]
}

// requestTicket logs in to the KDC and gets a service ticket. gokrb5 gives each KDC 5 s for UDP, and 5 s for TCP.
func (m *kerberosMechanism) requestTicket(
	ctx context.Context, host string, setSource func(string),
) (serviceTicket, time.Time, error) {
	setSource(m.conf.describeKDC(m.realm))
	keys, keyTypes, err := m.readKeytab()
	if err != nil {
		return serviceTicket{}, time.Time{}, err
	}
	conf := m.conf.forClient(keyTypes)
	resolveKDCs(ctx, conf, m.realm)
	kdc := client.NewWithKeytab(m.user, m.realm, keys, conf, client.DisablePAFXFAST(true)) // for Active Directory
	defer kdc.Destroy()
	request, err := messages.NewASReqForTGT(m.realm, conf, kdc.Credentials.CName())
	if err != nil {
		return serviceTicket{}, time.Time{}, err
	}
	login, err := kdc.ASExchange(m.realm, request, 0)
	if err != nil {
		return serviceTicket{}, time.Time{}, fmt.Errorf("log in as %s@%s: %w", m.user, m.realm, err)
	}
	granted := login.KDCRepFields
	ask := func(realm string, name types.PrincipalName) error {
		setSource(m.conf.describeKDC(realm))
		key := granted.DecryptedEncPart.Key
		_, response, err := kdc.TGSREQGenerateAndExchange(name, realm, granted.Ticket, key, false)
		granted = response.KDCRepFields
		return err
	}
	realm := cmp.Or(conf.ResolveRealm(host), m.realm)
	if realm != m.realm {
		resolveKDCs(ctx, conf, realm)
		err = ask(m.realm, types.NewPrincipalName(nametype.KRB_NT_SRV_INST, "krbtgt/"+realm))
	}
	if err == nil {
		err = ask(realm, types.NewPrincipalName(nametype.KRB_NT_PRINCIPAL, m.service+"/"+host))
	}
	return serviceTicket{granted.Ticket, granted.DecryptedEncPart.Key}, granted.DecryptedEncPart.EndTime, err
}

func (*kerberosMechanism) Name() string { return "GSSAPI" }

// Authenticate returns the initial context token (RFC 4121, section 4.1).
func (m *kerberosMechanism) Authenticate(ctx context.Context, broker string) (sasl.Session, []byte, error) {
	t, _, err := m.ticketCache(broker).get(ctx, broker, fetchWait)
	if err != nil {
		return nil, nil, err
	}
	authenticator, err := types.NewAuthenticator(m.realm, types.NewPrincipalName(nametype.KRB_NT_PRINCIPAL, m.user))
	if err != nil {
		return nil, nil, err
	}
	checksum := make([]byte, 24) // the length of the channel binding, an empty binding, and the flags
	checksum[0], checksum[20] = 16, gssapi.ContextFlagInteg|gssapi.ContextFlagConf
	authenticator.Cksum = types.Checksum{CksumType: chksumtype.GSSAPI, Checksum: checksum}
	request, err := messages.NewAPReq(t.ticket, t.key, authenticator)
	if err != nil {
		return nil, nil, err
	}
	body, err := request.Marshal()
	if err != nil {
		return nil, nil, err
	}
	mechanism, _ := asn1.Marshal(asn1.ObjectIdentifier(gssapi.OIDKRB5.OID()))
	token, err := asn1.Marshal(asn1.RawValue{
		Class: asn1.ClassApplication, IsCompound: true,
		Bytes: slices.Concat(mechanism, []byte{1, 0}, body), // 01 00 is the token id of KRB_AP_REQ
	})
	return t, token, err
}

// Challenge verifies the broker's offer of security layers, which proves that it could read the ticket, and chooses
// none (RFC 4752, section 3.1).
func (t serviceTicket) Challenge(challenge []byte) (done bool, write []byte, err error) {
	if len(challenge) == 0 {
		return false, nil, emptyChallengeError{}
	}
	var offer gssapi.WrapToken
	if recovered(func() error { return offer.Unmarshal(challenge, true) }) != nil {
		return false, nil, errors.New("the broker's GSSAPI response is malformed")
	}
	if valid, _ := offer.Verify(t.key, keyusage.GSSAPI_ACCEPTOR_SEAL); !valid {
		return false, nil, errors.New("the broker's GSSAPI response has a wrong signature")
	}
	choice, err := gssapi.NewInitiatorWrapToken([]byte{1, 0, 0, 0}, t.key)
	if err != nil {
		return false, nil, err
	}
	write, err = choice.Marshal()
	return true, write, err
}

// emptyChallengeError reports Redpanda's form of the exchange: an empty challenge, and then an encrypted offer, which
// gokrb5 cannot unwrap. It matches kerr.UnsupportedSaslMechanism.
type emptyChallengeError struct{}

func (emptyChallengeError) Error() string {
	return "the broker sent an empty GSSAPI challenge, as Redpanda does, and the sidecar does not support that form " +
		"of Kerberos: use SCRAM, OAUTHBEARER or a client certificate"
}
func (emptyChallengeError) Unwrap() error { return kerr.UnsupportedSaslMechanism }
