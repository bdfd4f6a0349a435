package auth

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

// encryptedKeyInfo is a PKCS#8 EncryptedPrivateKeyInfo.
type encryptedKeyInfo struct {
	Algorithm pkix.AlgorithmIdentifier
	Data      []byte
}

// decryptPBES1 decrypts a key such as 'openssl pkcs8 -topk8 -v1 PBE-SHA1-3DES' produces. Kafka's Java client accepts
// only these legacy schemes in PEM (observed with 4.3 on Java 17), while the PKCS#8 libraries support only the newer
// ones. A wrong password results in an error or an invalid key.
func decryptPBES1(info encryptedKeyInfo, password string) ([]byte, error) {
	var params struct {
		Salt       []byte
		Iterations int
	}
	_, err := asn1.Unmarshal(info.Algorithm.Parameters.FullBytes, &params)
	if err != nil || len(params.Salt) == 0 || params.Iterations < 1 {
		return nil, errors.New("the private key has invalid encryption parameters")
	}
	derive := func(use byte, size int) []byte { return pkcs12Key(use, password, params.Salt, params.Iterations, size) }
	var block cipher.Block
	var iv []byte
	switch oid := info.Algorithm.Algorithm.String(); oid {
	case "1.2.840.113549.1.5.3", "1.2.840.113549.1.5.10": // MD5 or SHA-1 with DES: PBKDF1 of RFC 8018
		sum := append([]byte(password), params.Salt...)
		for range params.Iterations {
			if oid == "1.2.840.113549.1.5.3" {
				next := md5.Sum(sum)
				sum = next[:]
			} else {
				next := sha1.Sum(sum)
				sum = next[:]
			}
		}
		iv = sum[8:16]
		block, err = des.NewCipher(sum[:8])
	case "1.2.840.113549.1.12.1.1", "1.2.840.113549.1.12.1.2": // SHA-1 with 128-bit or 40-bit RC4
		size := map[string]int{"1.2.840.113549.1.12.1.1": 16, "1.2.840.113549.1.12.1.2": 5}[oid]
		stream, err := rc4.NewCipher(derive(1, size))
		if err != nil {
			return nil, err
		}
		out := make([]byte, len(info.Data))
		stream.XORKeyStream(out, info.Data)
		return out, nil
	case "1.2.840.113549.1.12.1.3": // SHA-1 with triple DES
		iv = derive(2, des.BlockSize)
		block, err = des.NewTripleDESCipher(derive(1, 24))
	default:
		return nil, fmt.Errorf("unsupported key encryption algorithm %s: "+
			"convert the key with 'openssl pkcs8 -in KEY | openssl pkcs8 -topk8'", oid)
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

// pkcs12Key derives a key (purpose 1) or an IV (purpose 2) from a password with SHA-1, as in RFC 7292, appendix B.2.
func pkcs12Key(purpose byte, password string, salt []byte, iterations, size int) (out []byte) {
	const blockSize = 64 // SHA-1 block size
	fill := func(b []byte) []byte {
		length := (len(b) + blockSize - 1) / blockSize * blockSize
		return bytes.Repeat(b, length/len(b)+1)[:length]
	}
	var text []byte
	for _, unit := range append(utf16.Encode([]rune(password)), 0) {
		text = binary.BigEndian.AppendUint16(text, unit)
	}
	in := append(fill(salt), fill(text)...)
	for len(out) < size {
		sum := sha1.Sum(append(bytes.Repeat([]byte{purpose}, blockSize), in...))
		for range iterations - 1 {
			sum = sha1.Sum(sum[:])
		}
		out = append(out, sum[:]...)
		plus := fill(sum[:])
		for part := in; len(part) > 0; part = part[blockSize:] { // add the hash plus one to each block
			carry := 1
			for i := blockSize - 1; i >= 0; i-- {
				carry += int(part[i]) + int(plus[i])
				part[i] = byte(carry)
				carry >>= 8
			}
		}
	}
	return out[:size]
}
