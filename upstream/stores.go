package upstream

import (
	"bytes"
	"crypto"
	"crypto/sha1" // signs a JKS
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/pavlo-v-chernykh/keystore-go/v4"
	"software.sslmate.com/src/go-pkcs12"
)

// keyStore has the certificates and keys found in files. Each file's content shows its format, since Java also opens a PKCS12
// declared as JKS.
type keyStore struct {
	certificates []*x509.Certificate
	keys         []crypto.PrivateKey
	hasPEM       bool // some of it was
	certsOnly    bool // only for its certificates: keys stay closed
}

// passwords are for the whole store and for a key; by default a key has the store's.
type passwords struct{ store, key string }

var (
	errStorePassword = errors.New("its password is missing or wrong")
	errKeyPassword   = errors.New("the key in it is encrypted, and ssl.key.password is missing or wrong")
	errFormat        = errors.New("it is neither PEM nor readable as JKS or PKCS12")
)

func (s *keyStore) add(file []byte, open passwords) error {
	if open.key == "" {
		open.key = open.store
	}
	if bytes.HasPrefix(file, []byte{0xfe, 0xed, 0xfe, 0xed}) {
		return s.addJKS(file, open)
	}
	if text := decodeText(file); strings.Contains(text, "-----BEGIN") {
		return s.addPEM(text, open.key)
	}
	return s.addPKCS12(file, open)
}

func (s *keyStore) addJKS(file []byte, open passwords) error {
	password, err := latin1(open.store)
	if err != nil {
		return err
	}
	// Like Java, do not check for changes in a store whose password is unknown: here it is signed with none.
	content := file[:max(0, len(file)-sha1.Size)]
	sum := sha1.Sum(append([]byte("Mighty Aphrodite"), content...))
	jks := keystore.New(keystore.WithCaseExactAliases(), keystore.WithOrderedAliases())
	if err := jks.Load(io.MultiReader(bytes.NewReader(content), bytes.NewReader(sum[:])), nil); err != nil {
		return fmt.Errorf("%w: %w", errFormat, err)
	}
	if open.store != "" && keystore.New().Load(bytes.NewReader(file), password) != nil {
		return errStorePassword
	}
	if password, err = latin1(open.key); err != nil {
		return err
	}
	for _, alias := range jks.Aliases() {
		var found []keystore.Certificate
		if chain, err := jks.GetPrivateKeyEntryCertificateChain(alias); err == nil && s.certsOnly {
			found = chain
		} else if err == nil {
			entry, err := jks.GetPrivateKeyEntry(alias, password)
			if err != nil {
				return errKeyPassword
			}
			key, err := parseKey(entry.PrivateKey)
			if err != nil {
				return fmt.Errorf("key %s: %w", alias, err)
			}
			s.keys, found = append(s.keys, key), entry.CertificateChain
		} else if entry, err := jks.GetTrustedCertificateEntry(alias); err == nil {
			found = append(found, entry.Certificate)
		}
		for _, c := range found {
			s.addCertificate(c.Content)
		}
	}
	return nil
}

// addCertificate adds a certificate. One that Go cannot use is left out, as x509.CertPool does.
func (s *keyStore) addCertificate(der []byte) {
	if c, err := x509.ParseCertificate(der); err == nil {
		s.certificates = append(s.certificates, c)
	}
}

// latin1 returns a password as the JKS library wants it: a byte a character.
func latin1(password string) ([]byte, error) {
	var out []byte
	for _, c := range password {
		if c > 0xff {
			return nil, errors.New("the sidecar supports only Latin-1 characters in the password of a JKS store: 'keytool -importkeystore … -deststoretype PKCS12' makes a store that can have others")
		}
		out = append(out, byte(c))
	}
	return out, nil
}

func (s *keyStore) addPKCS12(file []byte, open passwords) error {
	own, err := decodePKCS12(file, open.store)
	if err != nil && open.store != "" { // stores that come with a JDK have none, and open with any
		if open, noPasswordErr := decodePKCS12(file, ""); noPasswordErr == nil {
			own, err = open, nil
		}
	}
	if errors.Is(err, pkcs12.ErrIncorrectPassword) {
		return errStorePassword
	} else if err != nil {
		return fmt.Errorf("%w: %w", errFormat, err)
	}
	s.certificates, s.keys = append(s.certificates, own.certificates...), append(s.keys, own.keys...)
	return nil
}

// decodePKCS12 reads a store of a key, of trusted certificates, or of several keys: the library has a way for each.
func decodePKCS12(file []byte, password string) (found keyStore, err error) {
	key, certificate, others, err := pkcs12.DecodeChain(file, password)
	if err == nil {
		return keyStore{certificates: append(others, certificate), keys: []crypto.PrivateKey{key}}, nil
	}
	if others, trusted := pkcs12.DecodeTrustStore(file, password); trusted == nil {
		return keyStore{certificates: others}, nil
	}
	//lint:ignore SA1019 what it returns is wrong as PEM; it is not used as that
	blocks, pemErr := pkcs12.ToPEM(file, password)
	if pemErr == nil && found.addBlocks(blocks, "") == nil {
		return found, nil
	}
	return found, err
}

// keyPairs returns each key that has a certificate with that and its chain.
func (s *keyStore) keyPairs() (pairs []tls.Certificate, err error) {
	for _, key := range s.keys {
		pair := tls.Certificate{PrivateKey: key}
		signer, ok := key.(crypto.Signer)
		if !ok {
			return nil, fmt.Errorf("a key of type %T cannot be used for TLS", key)
		}
		public := signer.Public().(interface{ Equal(crypto.PublicKey) bool }) // all of the standard library's are
		own := slices.IndexFunc(s.certificates, func(c *x509.Certificate) bool { return public.Equal(c.PublicKey) })
		if own < 0 {
			continue
		}
		pair.Leaf = s.certificates[own]
		chain := []*x509.Certificate{pair.Leaf}
		for i := 0; i < len(chain); i++ {
			for _, c := range s.certificates {
				if bytes.Equal(c.RawSubject, chain[i].RawIssuer) && !slices.ContainsFunc(chain, c.Equal) {
					chain = append(chain, c)
				}
			}
			pair.Certificate = append(pair.Certificate, chain[i].Raw)
		}
		pairs = append(pairs, pair)
	}
	if len(pairs) == 0 && len(s.keys) > 0 {
		return nil, errors.New("there is no certificate for the key")
	}
	return pairs, nil
}
