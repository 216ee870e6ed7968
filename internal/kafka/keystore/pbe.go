package keystore

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/des"
	"crypto/md5"
	"crypto/pbkdf2"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509/pkix"
	"encoding/binary"
	"hash"
	"slices"
	"unicode/utf16"
)

// The password-based encryption schemes of PKCS #8 keys.
const (
	oidPBES2         = "1.2.840.113549.1.5.13"
	oidPBKDF2        = "1.2.840.113549.1.5.12"
	oidSHA1TripleDES = "1.2.840.113549.1.12.1.3"
	oidMD5DES        = "1.2.840.113549.1.5.3"
)

// iterationsMax keeps a corrupt count from taking more than seconds.
const iterationsMax = 10_000_000

var (
	pbkdf2Hashes = map[string]func() hash.Hash{
		"": sha1.New, "1.2.840.113549.2.7": sha1.New, "1.2.840.113549.2.8": sha256.New224,
		"1.2.840.113549.2.9": sha256.New, "1.2.840.113549.2.10": sha512.New384, "1.2.840.113549.2.11": sha512.New,
	}
	pbes2Ciphers = map[string]struct {
		create   func(key []byte) (cipher.Block, error)
		keyBytes int
	}{
		"1.2.840.113549.3.7":      {des.NewTripleDESCipher, 24},
		"2.16.840.1.101.3.4.1.2":  {aes.NewCipher, 16},
		"2.16.840.1.101.3.4.1.22": {aes.NewCipher, 24},
		"2.16.840.1.101.3.4.1.42": {aes.NewCipher, 32},
	}
)

// derivation says how a password becomes a key. Only PBKDF2 has the optional fields.
type derivation struct {
	Salt       []byte
	Iterations int
	KeyBytes   int                      `asn1:"optional"`
	Hash       pkix.AlgorithmIdentifier `asn1:"optional"`
}

// deriveCipher returns the CBC cipher of a scheme (RFC 8018).
func deriveCipher(scheme pkix.AlgorithmIdentifier, password string) (block cipher.Block, iv []byte, err error) {
	var pbes2 struct{ Derivation, Cipher pkix.AlgorithmIdentifier }
	if scheme.Algorithm.String() == oidPBES2 && decodes(scheme.Parameters.FullBytes, &pbes2) {
		scheme = pbes2.Derivation
	}
	var d derivation
	if !decodes(scheme.Parameters.FullBytes, &d) || d.Iterations < 1 || d.Iterations > iterationsMax {
		return nil, nil, errEncryption
	}
	switch scheme.Algorithm.String() {
	case oidPBKDF2:
		newHash, c := pbkdf2Hashes[d.Hash.Algorithm.String()], pbes2Ciphers[pbes2.Cipher.Algorithm.String()]
		if newHash == nil || c.create == nil || !decodes(pbes2.Cipher.Parameters.FullBytes, &iv) {
			break
		}
		key, err := pbkdf2.Key(newHash, password, d.Salt, d.Iterations, c.keyBytes)
		if err == nil {
			block, err = c.create(key)
		}
		return block, iv, err
	case oidSHA1TripleDES:
		const forKey, forIV = 1, 2
		block, err = des.NewTripleDESCipher(d.pkcs12(password, forKey, 24))
		return block, d.pkcs12(password, forIV, des.BlockSize), err
	case oidMD5DES:
		sum := d.iterate(md5.New(), append([]byte(password), d.Salt...))
		block, err = des.NewCipher(sum[:des.BlockSize])
		return block, sum[des.BlockSize:], err
	}
	return nil, nil, errEncryption
}

func (d derivation) iterate(h hash.Hash, data []byte) []byte {
	for range d.Iterations {
		h.Reset()
		h.Write(data)
		data = h.Sum(nil)
	}
	return data
}

// pkcs12 derives size bytes as in RFC 7292, appendix B.2, which package pkcs12 does not export.
func (d derivation) pkcs12(password string, id byte, size int) (out []byte) {
	fillBlocks := func(pattern []byte) (filled []byte) {
		for i := 0; i < len(pattern) || i%sha1.BlockSize != 0; i++ {
			filled = append(filled, pattern[i%len(pattern)])
		}
		return filled
	}
	var wide []byte
	for _, c := range utf16.Encode([]rune(password + "\x00")) {
		wide = binary.BigEndian.AppendUint16(wide, c)
	}
	input := append(fillBlocks(d.Salt), fillBlocks(wide)...)
	for len(out) < size {
		sum := d.iterate(sha1.New(), append(fillBlocks([]byte{id}), input...))
		out = append(out, sum...)
		for block := range slices.Chunk(input, sha1.BlockSize) {
			carry := 1
			for i := len(block) - 1; i >= 0; i-- {
				carry += int(block[i]) + int(sum[i%len(sum)])
				block[i], carry = byte(carry), carry>>8
			}
		}
	}
	return out[:size]
}
