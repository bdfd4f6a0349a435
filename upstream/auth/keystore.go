package auth

import (
	"bytes"
	"crypto"
	"crypto/sha1" // for the JKS checksum
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/pavlo-v-chernykh/keystore-go/v4"
	"golang.org/x/text/encoding/charmap"
	"software.sslmate.com/src/go-pkcs12"
)

// keyStore collects certificates and private keys. A file's format is detected from its contents, because Java also
// opens a PKCS12 file that is declared as JKS.
type keyStore struct {
	certificates []*x509.Certificate
	keys         []crypto.PrivateKey
	hasPEM       bool // some of the input was PEM
	certsOnly    bool // a trust store: private keys are not decrypted
}

// passwords holds the store password and the key password. The key password defaults to the store password.
type passwords struct{ store, key string }

var (
	errStorePassword = errors.New("the store password is missing or wrong")
	errKeyPassword   = errors.New("the private key is encrypted and ssl.key.password is missing or wrong")
	errFormat        = errors.New("not a valid PEM, JKS or PKCS12 file")
)

func (s *keyStore) add(file []byte, pw passwords) error {
	if pw.key == "" {
		pw.key = pw.store
	}
	if bytes.HasPrefix(file, []byte{0xfe, 0xed, 0xfe, 0xed}) {
		return s.addJKS(file, pw)
	}
	if text := input.Decode(file); strings.Contains(text, "-----BEGIN") {
		return s.addPEM(text, pw.key)
	}
	return s.addPKCS12(file, pw)
}

func (s *keyStore) addJKS(file []byte, pw passwords) error {
	password, err := latin1(pw.store)
	if err != nil {
		return err
	}
	// Like Java, skip the integrity check if no store password is given. The library always checks, so load a copy
	// whose checksum is recomputed for the empty password.
	content := file[:max(0, len(file)-sha1.Size)]
	sum := sha1.Sum(append([]byte("Mighty Aphrodite"), content...))
	jks := keystore.New(keystore.WithCaseExactAliases(), keystore.WithOrderedAliases())
	if err := jks.Load(io.MultiReader(bytes.NewReader(content), bytes.NewReader(sum[:])), nil); err != nil {
		return fmt.Errorf("%w: %w", errFormat, err)
	}
	if pw.store != "" && keystore.New().Load(bytes.NewReader(file), password) != nil {
		return errStorePassword
	}
	if password, err = latin1(pw.key); err != nil {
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

// addCertificate adds a certificate. Like x509.CertPool, it skips one that Go cannot parse.
func (s *keyStore) addCertificate(der []byte) {
	if c, err := x509.ParseCertificate(der); err == nil {
		s.certificates = append(s.certificates, c)
	}
}

// latin1 encodes a password as the JKS library expects it, with one byte per character.
func latin1(password string) ([]byte, error) {
	encoded, err := charmap.ISO8859_1.NewEncoder().Bytes([]byte(password))
	if err != nil {
		return nil, errors.New("JKS passwords with characters outside Latin-1 are not supported: " +
			"convert the store with 'keytool -importkeystore ... -deststoretype PKCS12'")
	}
	return encoded, nil
}

func (s *keyStore) addPKCS12(file []byte, pw passwords) error {
	decoded, err := decodePKCS12(file, pw.store)
	if err != nil && pw.store != "" { // a JDK's own stores have no password and open with any
		if unprotected, noPasswordErr := decodePKCS12(file, ""); noPasswordErr == nil {
			decoded, err = unprotected, nil
		}
	}
	if errors.Is(err, pkcs12.ErrIncorrectPassword) {
		return errStorePassword
	} else if err != nil {
		return fmt.Errorf("%w: %w", errFormat, err)
	}
	s.certificates, s.keys = append(s.certificates, decoded.certificates...), append(s.keys, decoded.keys...)
	return nil
}

// decodePKCS12 decodes a store that holds one key, trusted certificates, or several keys. The library has a separate
// function for each case.
func decodePKCS12(file []byte, password string) (found keyStore, err error) {
	key, certificate, others, err := pkcs12.DecodeChain(file, password)
	if err == nil {
		return keyStore{certificates: append(others, certificate), keys: []crypto.PrivateKey{key}}, nil
	}
	if others, trustErr := pkcs12.DecodeTrustStore(file, password); trustErr == nil {
		return keyStore{certificates: others}, nil
	}
	//lint:ignore SA1019 the blocks are not valid PEM, but we only use their DER
	blocks, pemErr := pkcs12.ToPEM(file, password)
	if pemErr == nil && found.addBlocks(blocks, "") == nil {
		return found, nil
	}
	return found, err
}

// keyPairs returns a certificate chain for each key that has a matching certificate.
func (s *keyStore) keyPairs() (pairs []tls.Certificate, err error) {
	for _, key := range s.keys {
		pair := tls.Certificate{PrivateKey: key}
		signer, ok := key.(crypto.Signer)
		if !ok {
			return nil, fmt.Errorf("a key of type %T cannot be used for TLS", key)
		}
		public := signer.Public().(interface{ Equal(crypto.PublicKey) bool }) // true of all standard library keys
		leaf := slices.IndexFunc(s.certificates, func(c *x509.Certificate) bool { return public.Equal(c.PublicKey) })
		if leaf < 0 {
			continue
		}
		pair.Leaf = s.certificates[leaf]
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
		return nil, errors.New("no certificate matches the private key")
	}
	return pairs, nil
}
