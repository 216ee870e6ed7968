package clientsecurity

import (
	"bytes"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

// blocks returns the PEM blocks in the file that the property key names, or else in its value.
func (p properties) blocks(key string) (blocks []*pem.Block, err error) {
	switch info, statErr := os.Stat(p[key]); {
	case !NamesFile(key, p[key]):
		blocks, err = parsePEM(p[key])
	case statErr == nil && info.IsDir() && strings.HasSuffix(key, ".ca.location"):
		blocks, err = readPEMDirectory(p[key])
	default:
		blocks, err = readPEMFile(p[key])
	}
	if err != nil {
		return nil, invalid(key, "%v", err)
	}
	return blocks, nil
}

// readPEMDirectory reads a directory of certificates as OpenSSL keeps it, which has other files too.
func readPEMDirectory(dir string) (all []*pem.Block, err error) {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			blocks, _ := readPEMFile(path)
			all = append(all, blocks...)
		}
	}
	return all, err
}

// readPEMFile also takes a certificate in DER, and explains how to convert Java's key stores.
func readPEMFile(path string) ([]*pem.Block, error) {
	data, err := readFile(path)
	if err != nil {
		return nil, err
	}
	switch _, notDER := x509.ParseCertificate(data); {
	case notDER == nil:
		return []*pem.Block{{Type: "CERTIFICATE", Bytes: data}}, nil
	case bytes.HasPrefix(data, []byte{0xFE, 0xED, 0xFE, 0xED}):
		return nil, fmt.Errorf("%s is a JKS store, but PEM is needed: convert it with `keytool -importkeystore -srckeystore %[1]s "+
			"-destkeystore store.p12 -deststoretype PKCS12 && openssl pkcs12 -in store.p12 -nodes -out store.pem`", path)
	case len(data) > 1 && data[0] == 0x30 && data[1] >= 0x80: // a long ASN.1 sequence
		return nil, fmt.Errorf("%s looks like a PKCS12 store, but PEM is needed: convert it with `openssl pkcs12 -in %[1]s -nodes -out store.pem`", path)
	}
	if data, err = textfile.Decode(data); err != nil {
		return nil, err
	}
	return parsePEM(string(data))
}

var errEncryptedKey = errors.New("the private key is encrypted, which is not supported: decrypt it with `openssl pkey -in FILE -out key.pem`")

// parsePEM parses PEM with any whitespace, because a value that is continued over several lines of a
// properties file loses its line breaks.
func parsePEM(text string) (blocks []*pem.Block, err error) {
	for _, part := range strings.Split(text, "-----BEGIN ")[1:] {
		label, rest, _ := strings.Cut(part, "-----")
		body, _, ended := strings.Cut(rest, "-----END ")
		if strings.HasPrefix(label, "ENCRYPTED") || strings.Contains(body, "Proc-Type:") {
			return nil, errEncryptedKey
		}
		der, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(body), ""))
		if err != nil || !ended {
			return nil, fmt.Errorf("PEM block %d is incomplete or not valid base64", len(blocks)+1)
		}
		blocks = append(blocks, &pem.Block{Type: label, Bytes: der})
	}
	if len(blocks) == 0 {
		return nil, errors.New("expected PEM, which has a line that starts with -----BEGIN")
	}
	return blocks, nil
}
