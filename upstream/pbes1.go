package upstream

import (
	"bytes"
	"crypto/cipher"
	"crypto/des"
	"crypto/md5"
	"crypto/rc4"
	"crypto/sha1"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/binary"
	"errors"
	"fmt"
	"unicode/utf16"
)

// encryptedKeyInfo is an EncryptedPrivateKeyInfo.
type encryptedKeyInfo struct {
	How  pkix.AlgorithmIdentifier
	Data []byte
}

// decryptPBES1 decrypts a key made by 'openssl pkcs8 -topk8 -v1 PBE-SHA1-3DES'. Kafka's Java client accepts only these old
// schemes in PEM (seen with 4.3 on Java 17), and the libraries for PKCS#8 know only the later ones. A wrong password gives an
// error, or an invalid key.
func decryptPBES1(info encryptedKeyInfo, password string) ([]byte, error) {
	var params struct {
		Salt       []byte
		Iterations int
	}
	if _, err := asn1.Unmarshal(info.How.Parameters.FullBytes, &params); err != nil || len(params.Salt) == 0 || params.Iterations < 1 {
		return nil, errors.New("it does not say how the key is encrypted")
	}
	derive := func(use byte, size int) []byte { return pkcs12Key(use, password, params.Salt, params.Iterations, size) }
	var block cipher.Block
	var iv []byte
	var err error
	switch how := info.How.Algorithm.String(); how {
	case "1.2.840.113549.1.5.3", "1.2.840.113549.1.5.10": // MD5 or SHA-1, and DES: PBKDF1 of RFC 8018
		sum := append([]byte(password), params.Salt...)
		for range params.Iterations {
			if how == "1.2.840.113549.1.5.3" {
				next := md5.Sum(sum)
				sum = next[:]
			} else {
				next := sha1.Sum(sum)
				sum = next[:]
			}
		}
		iv = sum[8:16]
		block, err = des.NewCipher(sum[:8])
	case "1.2.840.113549.1.12.1.1", "1.2.840.113549.1.12.1.2": // SHA-1, and RC4 with 128 or 40 bits
		size := map[string]int{"1.2.840.113549.1.12.1.1": 16, "1.2.840.113549.1.12.1.2": 5}[how]
		stream, err := rc4.NewCipher(derive(1, size))
		if err != nil {
			return nil, err
		}
		out := make([]byte, len(info.Data))
		stream.XORKeyStream(out, info.Data)
		return out, nil
	case "1.2.840.113549.1.12.1.3": // SHA-1, and DES three times
		iv = derive(2, des.BlockSize)
		block, err = des.NewTripleDESCipher(derive(1, 24))
	default:
		return nil, fmt.Errorf("the sidecar does not know how the key is encrypted (%s): 'openssl pkcs8 -in KEY | openssl pkcs8 -topk8' converts it", how)
	}
	if err != nil || len(info.Data) == 0 || len(info.Data)%des.BlockSize != 0 {
		return nil, errKeyPassword
	}
	out := make([]byte, len(info.Data))
	cipher.NewCBCDecrypter(block, iv).CryptBlocks(out, info.Data)
	padding := int(out[len(out)-1])
	if padding < 1 || padding > des.BlockSize {
		return nil, errKeyPassword
	}
	return out[:len(out)-padding], nil
}

// pkcs12Key makes a key (use 1) or an initial vector (use 2) of a password, by SHA-1: RFC 7292, appendix B.2.
func pkcs12Key(use byte, password string, salt []byte, iterations, size int) (out []byte) {
	const whole = 64 // bytes that SHA-1 takes at a time
	fill := func(b []byte) []byte {
		length := (len(b) + whole - 1) / whole * whole
		return bytes.Repeat(b, length/len(b)+1)[:length]
	}
	var text []byte
	for _, unit := range append(utf16.Encode([]rune(password)), 0) {
		text = binary.BigEndian.AppendUint16(text, unit)
	}
	in := append(fill(salt), fill(text)...)
	for len(out) < size {
		sum := sha1.Sum(append(bytes.Repeat([]byte{use}, whole), in...))
		for range iterations - 1 {
			sum = sha1.Sum(sum[:])
		}
		out = append(out, sum[:]...)
		plus := fill(sum[:])
		for part := in; len(part) > 0; part = part[whole:] { // each plus the sum plus one
			carry := 1
			for i := whole - 1; i >= 0; i-- {
				carry += int(part[i]) + int(plus[i])
				part[i] = byte(carry)
				carry >>= 8
			}
		}
	}
	return out[:size]
}
