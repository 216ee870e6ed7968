package keystore

import (
	"crypto"
	"crypto/cipher"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
)

var (
	errKeyType    = errors.New("the private key is corrupt, or is not RSA, Ed25519 or ECDSA on a named NIST curve")
	errEncryption = errors.New("the key's encryption is not supported; convert it with `openssl pkey -aes256 -in OLD -out NEW`")
)

// parseKey tries each format, because tools put any of them under the label PRIVATE KEY.
func parseKey(der []byte) (crypto.PrivateKey, error) {
	if key, err := x509.ParsePKCS8PrivateKey(der); err == nil {
		return key, nil
	}
	if key, err := x509.ParsePKCS1PrivateKey(der); err == nil {
		return key, nil
	}
	if key, err := x509.ParseECPrivateKey(der); err == nil {
		return key, nil
	}
	return nil, errKeyType
}

// decryptKey parses a key that may be encrypted. dekInfo is the PEM header of that name, if any.
func decryptKey(der []byte, dekInfo, password string) (_ crypto.PrivateKey, err error) {
	var pkcs8 struct {
		Scheme pkix.AlgorithmIdentifier
		Data   []byte
	}
	switch {
	case dekInfo != "":
		block := &pem.Block{Headers: map[string]string{"DEK-Info": dekInfo}, Bytes: der}
		der, err = x509.DecryptPEMBlock(block, []byte(password)) //nolint:staticcheck // a local file offers no padding oracle
		if err != nil && !errors.Is(err, x509.IncorrectPasswordError) {
			return nil, errEncryption
		}
	case decodes(der, &pkcs8):
		block, iv, err := deriveCipher(pkcs8.Scheme, password)
		if err != nil {
			return nil, err
		}
		if len(iv) != block.BlockSize() || len(pkcs8.Data)%block.BlockSize() != 0 {
			return nil, errCorrupt
		}
		der = make([]byte, len(pkcs8.Data))
		cipher.NewCBCDecrypter(block, iv).CryptBlocks(der, pkcs8.Data)
	default:
		return parseKey(der)
	}
	// Neither format has a checksum, so only the structure shows a wrong password. Raw omits the padding.
	var plain struct {
		Raw     asn1.RawContent
		Version int
	}
	if !decodes(der, &plain) {
		return nil, ErrPassword
	}
	return parseKey(plain.Raw)
}
