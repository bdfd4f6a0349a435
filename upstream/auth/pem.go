package auth

import (
	"cmp"
	"crypto"
	"crypto/pbkdf2"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"hash"
	"regexp"
	"strings"

	"github.com/youmark/pkcs8"
)

var (
	pemBlock = regexp.MustCompile(`(?s)-----BEGIN ([^-]+)-----(.*?)-----END [^-]+-----`)
	// pemEncrypted matches the two headers of a legacy encrypted key. The IV has a fixed length, which shows where the
	// key starts even if line breaks were lost.
	pemEncrypted = regexp.MustCompile(`Proc-Type:\s*4,\s*ENCRYPTED\s*DEK-Info:\s*` +
		`((?:AES-\d+-CBC,[0-9A-Fa-f]{32})|(?:DES(?:-EDE3)?-CBC,[0-9A-Fa-f]{16}))`)
	pemHeader   = regexp.MustCompile(`(?m)^[^\r\n:]*:.*$`)
	pemLineEnds = strings.NewReplacer(`\r`, "", `\n`, "\n")
)

// pemBlocks returns the PEM blocks in text. Unlike encoding/pem, it also accepts blocks whose line breaks were removed,
// as happens in properties files, or written as \n. A damaged block is skipped if there is a valid one.
func pemBlocks(text string) (found []*pem.Block, err error) {
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		found = append(found, block)
	}
	if len(found) == strings.Count(text, "-----BEGIN ") {
		return found, nil
	}
	found = nil
	for _, part := range pemBlock.FindAllStringSubmatch(text, -1) {
		block := &pem.Block{Type: part[1], Headers: map[string]string{}}
		body := pemLineEnds.Replace(part[2])
		if legacy := pemEncrypted.FindStringSubmatch(body); legacy != nil {
			block.Headers["Proc-Type"], block.Headers["DEK-Info"] = "4,ENCRYPTED", legacy[1]
			body = strings.Replace(body, legacy[0], "", 1)
		}
		body = strings.Join(strings.Fields(pemHeader.ReplaceAllString(body, "")), "")
		der, decodeErr := base64.StdEncoding.DecodeString(body)
		if decodeErr != nil {
			err = fmt.Errorf("invalid PEM block %s: %w", block.Type, decodeErr)
			continue
		}
		block.Bytes = der
		found = append(found, block)
	}
	if len(found) > 0 {
		err = nil
	}
	return found, err
}

func (s *keyStore) addPEM(text, password string) error {
	s.hasPEM = true
	blocks, err := pemBlocks(text)
	if err != nil {
		return err
	}
	return s.addBlocks(blocks, password)
}

// addBlocks adds the certificates and keys in blocks to the store.
func (s *keyStore) addBlocks(blocks []*pem.Block, password string) error {
	for _, block := range blocks {
		if strings.HasSuffix(block.Type, "CERTIFICATE") {
			s.addCertificate(block.Bytes)
		} else if strings.HasSuffix(block.Type, "PRIVATE KEY") && !s.certsOnly {
			key, err := decryptKey(block, password)
			if err != nil {
				return err
			}
			s.keys = append(s.keys, key)
		}
	}
	return nil
}

func decryptKey(block *pem.Block, password string) (crypto.PrivateKey, error) {
	//lint:ignore SA1019 users have keys in this legacy format, and the file is trusted input
	legacy := x509.IsEncryptedPEMBlock(block)
	if block.Type != "ENCRYPTED PRIVATE KEY" && !legacy {
		return parseKey(block.Bytes)
	}
	if password == "" {
		return nil, errKeyPassword
	}
	if legacy {
		//lint:ignore SA1019 as above
		der, err := x509.DecryptPEMBlock(block, []byte(password))
		if err != nil {
			return nil, fmt.Errorf("%w (%w)", errKeyPassword, err)
		}
		return parseKey(der)
	}
	var info encryptedKeyInfo
	if _, err := asn1.Unmarshal(block.Bytes, &info); err != nil {
		return nil, fmt.Errorf("invalid encrypted private key: %w", err)
	}
	if !info.Algorithm.Algorithm.Equal(pbes2) {
		der, err := decryptPBES1(info, password)
		if err != nil {
			return nil, err
		}
		key, err := parseKey(der)
		if err != nil {
			return nil, errKeyPassword
		}
		return key, nil
	}
	key, _, err := pkcs8.ParsePrivateKey(block.Bytes, []byte(password))
	if err != nil {
		return nil, fmt.Errorf("%w (%w)", errKeyPassword, err)
	}
	return key, nil
}

var pbes2 = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 5, 13}

// parseKey parses the DER of a PRIVATE KEY, RSA PRIVATE KEY or EC PRIVATE KEY block.
func parseKey(der []byte) (crypto.PrivateKey, error) {
	key, err := x509.ParsePKCS8PrivateKey(der)
	if err == nil {
		return key, nil
	}
	if rsa, err := x509.ParsePKCS1PrivateKey(der); err == nil {
		return rsa, nil
	}
	if ec, err := x509.ParseECPrivateKey(der); err == nil {
		return ec, nil
	}
	return nil, err
}

// pbkdf2Params are the PBKDF2 parameters of RFC 8018. They replace the pkcs8 library's own, which lack the key length
// that Java writes and support only two hashes.
type pbkdf2Params struct {
	Salt       []byte
	Iterations int
	Length     int                      `asn1:"optional"`
	Hash       pkix.AlgorithmIdentifier `asn1:"optional"`
}

func init() {
	oid := asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 5, 12}
	pkcs8.RegisterKDF(oid, func() pkcs8.KDFParameters { return new(pbkdf2Params) })
}

func (p *pbkdf2Params) DeriveKey(password []byte, size int) ([]byte, error) {
	const hmac = "1.2.840.113549.2."
	hashes := map[string]func() hash.Hash{
		hmac + "7":  sha1.New,
		hmac + "8":  sha256.New224,
		hmac + "9":  sha256.New,
		hmac + "10": sha512.New384,
		hmac + "11": sha512.New,
	}
	newHash, known := hashes[cmp.Or(p.Hash.Algorithm.String(), hmac+"7")]
	if !known {
		return nil, fmt.Errorf("unsupported PBKDF2 hash %s", p.Hash.Algorithm)
	}
	return pbkdf2.Key(newHash, string(password), p.Salt, p.Iterations, size)
}
