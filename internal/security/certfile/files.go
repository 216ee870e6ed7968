// Package certfile turns PEM files into the TLS configuration of a server, and follows changes of
// the files.
//
// Invariants:
//
//  1. A handshake never reads a file, so a slow file system delays no client.
//  2. Files that cannot be used never replace what is in use. The certificate with its key, and the
//     client CAs, are replaced independently, so that a bad pair does not keep a CA trusted.
//  3. Sessions with client certificates are not resumed, so a removed CA admits nobody new.
//  4. No error or log line contains any part of a key.
package certfile

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

// FileBytesMax limits each file.
const FileBytesMax = 1 << 20

// Files names the PEM files of a server. The zero value means no TLS.
type Files struct {
	// Cert holds the server's certificate, followed by any intermediates. Key holds its unencrypted
	// private key, and may be the same file.
	Cert, Key string
	// ClientCA, if set, holds the CAs of which one must have issued each client's certificate.
	ClientCA string
}

// Opener opens a file for reading.
type Opener func(path string) (io.ReadCloser, error)

// Check returns an error unless all files can be used now.
func (f Files) Check(open Opener) error {
	_, err := f.readPair(open)
	if err == nil && f.ClientCA != "" {
		_, err = readCertificates(open, "client CA", f.ClientCA)
	}
	return err
}

// readPair reads the certificate chain and its key.
func (f Files) readPair(open Opener) (*tls.Certificate, error) {
	chain, err := readCertificates(open, "certificate", f.Cert)
	if err != nil {
		return nil, err
	}
	key, err := readKey(open, f.Key)
	if err != nil {
		return nil, fileError("key", f.Key, err)
	}
	var chainPEM []byte
	for _, cert := range chain {
		chainPEM = append(chainPEM, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})...)
	}
	pair, err := tls.X509KeyPair(chainPEM, pem.EncodeToMemory(key))
	if err != nil {
		return nil, fmt.Errorf("key file %s does not fit the first certificate in %s: %w", f.Key, f.Cert, err)
	}
	pair.Leaf = chain[0]
	return &pair, nil
}

// readCertificates returns at least one certificate. role names the file in an error.
func readCertificates(open Opener, role, path string) ([]*x509.Certificate, error) {
	blocks, err := readBlocks(open, path)
	if err != nil {
		return nil, fileError(role, path, err)
	}
	var all []*x509.Certificate
	for _, block := range blocks {
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fileError(role, path, fmt.Errorf("certificate %d: %w", len(all)+1, err))
		}
		all = append(all, cert)
	}
	if len(all) == 0 {
		return nil, fileError(role, path, fmt.Errorf("found %.40q, but no certificate", blocks[0].Type))
	}
	return all, nil
}

func readKey(open Opener, path string) (*pem.Block, error) {
	blocks, err := readBlocks(open, path)
	if err != nil {
		return nil, err
	}
	for _, block := range blocks {
		switch {
		case block.Type == "ENCRYPTED PRIVATE KEY" || strings.Contains(block.Headers["Proc-Type"], "ENCRYPTED"):
			return nil, errors.New("the key is encrypted; decrypt it with `openssl pkey -in OLD -out NEW`")
		case strings.HasSuffix(block.Type, "PRIVATE KEY"):
			return block, nil
		}
	}
	return nil, fmt.Errorf("found %.40q, but no private key", blocks[0].Type)
}

// readBlocks returns the PEM blocks of a file, as editors save it. There is at least one.
func readBlocks(open Opener, path string) ([]*pem.Block, error) {
	file, err := open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, FileBytesMax+1))
	switch {
	case err != nil:
		return nil, err
	case len(content) > FileBytesMax:
		return nil, fmt.Errorf("larger than %d bytes", FileBytesMax)
	case bytes.HasPrefix(content, []byte{0xfe, 0xed, 0xfe, 0xed}):
		return nil, errors.New("a Java keystore (JKS) is not supported; convert it to PKCS #12 with " +
			"`keytool -importkeystore`, and that to PEM with `openssl pkcs12 -nodes`")
	case len(content) > 1 && content[0] == 0x30 && content[1] > 0x80: // an ASN.1 sequence
		return nil, errors.New("DER and PKCS #12 are not supported; convert it to PEM with " +
			"`openssl x509 -inform der`, `openssl pkey -inform der` or `openssl pkcs12 -nodes`")
	}
	if content, err = textfile.Decode(content); err != nil {
		return nil, err
	}
	return decodePEM(content)
}

// decodePEM accepts indentation and any line ending. Unlike pem.Decode it does not skip a corrupt
// block, which is what a file looks like while it is written.
func decodePEM(content []byte) (blocks []*pem.Block, err error) {
	var text []byte
	// Files without a final line break may have been concatenated.
	content = bytes.ReplaceAll(content, []byte("----------BEGIN"), []byte("-----\n-----BEGIN"))
	for line := range bytes.FieldsFuncSeq(content, func(c rune) bool { return c == '\n' || c == '\r' || c == '\ufeff' }) {
		if line = bytes.TrimSpace(line); len(line) > 0 && line[0] != '#' {
			text = append(append(text, line...), '\n')
		}
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		blocks = append(blocks, block)
	}
	switch begun := bytes.Count(text, []byte("-----BEGIN")); {
	case begun == 0:
		return nil, errors.New("no PEM data: expected a line that starts with -----BEGIN")
	case begun != len(blocks):
		return nil, errors.New("a PEM block is incomplete or corrupt")
	}
	return blocks, nil
}

func fileError(role, path string, err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	return fmt.Errorf("%s file %s: %w", role, path, err)
}
