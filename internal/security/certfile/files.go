// Package certfile turns certificate and key files into the TLS configuration of a server, and
// follows changes of the files.
//
// Invariants:
//
//  1. A handshake never reads a file, so a slow file system delays no client.
//  2. Files that cannot be used never replace what is in use. The certificate with its key, and the
//     client CAs, are replaced independently, so that a bad pair does not keep a CA trusted.
//  3. Sessions with client certificates are not resumed, so a removed CA admits nobody new.
//  4. No error or log line contains a password or any part of a key.
package certfile

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/kafka/keystore"
)

// FileBytesMax limits each file.
const FileBytesMax = 1 << 20

// Files names the files of a server, in any format of package keystore. The zero value means no TLS.
type Files struct {
	// Cert holds the server's certificate and any intermediates. Key holds its private key, and may
	// be the same file.
	Cert, Key string
	// ClientCA, if set, holds the CAs of which one must have issued each client's certificate.
	ClientCA string
	// CertPassword opens a store, and KeyPassword decrypts the key. Each is the default of the other.
	CertPassword, KeyPassword Password
	ClientCAPassword          Password
}

// Password says where a password is. The zero value means that there is none.
type Password struct {
	// File is read at each reload, so that a password can change with its store.
	File string
	// Value applies if there is no File.
	Value *secret.Value
}

// Read returns the password. Its error omits the path, which may be the password by mistake.
func (p Password) Read(open Opener) (password secret.Value, err error) {
	if p.File == "" {
		return *cmp.Or(p.Value, &password), nil
	}
	file, err := open(p.File)
	if err == nil {
		defer file.Close()
		password, err = secret.Read(file)
	}
	if err != nil {
		return password, fmt.Errorf("read its password file: %w", withoutPath(err))
	}
	return password, nil
}

// Opener opens a file for reading.
type Opener func(path string) (io.ReadCloser, error)

// Check returns an error unless all files can be used now.
func (f Files) Check(open Opener) error {
	r := reader{Files: f, open: open}
	_, _, err := r.pair()
	if err == nil && f.ClientCA != "" {
		_, err = r.clientCAs()
	}
	return err
}

// reader reads Files. It decrypts only what has changed, because that is slow by design.
type reader struct {
	Files
	open          Opener
	cert, key, ca decoded
}

// decoded is the last usable content of a file.
type decoded struct {
	content  []byte
	password secret.Value
	file     *keystore.File
	// signer, if set, is the key of file, which keyPassword has decrypted.
	signer      crypto.Signer
	keyPassword secret.Value
}

// pair returns the key with its certificate chain, and that chain in parsed form.
func (r *reader) pair() (pair *tls.Certificate, chain certificates, err error) {
	if err := r.decode(&r.cert, r.Cert, cmp.Or(r.CertPassword, r.KeyPassword)); err != nil {
		return nil, nil, fileError("certificate", r.Cert, err)
	}
	if err := r.decodeKey(); err != nil {
		return nil, nil, fileError("key", r.Key, err)
	}
	if pair, err = r.cert.file.Pair(r.key.signer); err == nil {
		chain, err = x509.ParseCertificates(slices.Concat(pair.Certificate...))
	}
	switch {
	case errors.Is(err, keystore.ErrMismatch):
		return nil, nil, fmt.Errorf("key file %s does not fit any certificate in %s", r.Key, r.Cert)
	case err != nil:
		return nil, nil, fileError("certificate", r.Cert, err)
	}
	return pair, chain, nil
}

func (r *reader) decodeKey() error {
	if err := r.decode(&r.key, r.Key, cmp.Or(r.CertPassword, r.KeyPassword)); err != nil {
		return err
	}
	password, err := cmp.Or(r.KeyPassword, r.CertPassword).Read(r.open)
	if err == nil && (r.key.signer == nil || password.Reveal() != r.key.keyPassword.Reveal()) {
		r.key.keyPassword = password
		r.key.signer, err = r.key.file.Key(password)
	}
	return err
}

// clientCAs rejects a bundle with a corrupt certificate, whose clients would be locked out.
func (r *reader) clientCAs() (certificates, error) {
	if err := r.decode(&r.ca, r.ClientCA, r.ClientCAPassword); err != nil {
		return nil, fileError("client CA", r.ClientCA, err)
	}
	cas, skipped, err := r.ca.file.CAs(keystore.Clients)
	return cas, fileError("client CA", r.ClientCA, cmp.Or(err, cmp.Or(skipped...)))
}

// decode brings d up to date with a file.
func (r *reader) decode(d *decoded, path string, p Password) error {
	in, err := r.open(path)
	if err != nil {
		return err
	}
	defer in.Close()
	content, err := textfile.ReadAll(in, FileBytesMax)
	if err != nil {
		return err
	}
	password, err := p.Read(r.open)
	if err != nil || d.file != nil && bytes.Equal(content, d.content) && password.Reveal() == d.password.Reveal() {
		return err
	}
	file, err := keystore.Decode(content, password)
	if err == nil {
		*d = decoded{content: content, password: password, file: file}
	}
	return err
}

// fileError names the file in err, unless err is nil.
func fileError(role, path string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, keystore.ErrPassword):
		err = fmt.Errorf("%w; see the -password-file flags in `oncemq help serve`", err)
	}
	return fmt.Errorf("%s file %s: %w", role, path, withoutPath(err))
}

func withoutPath(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return pathErr.Err
	}
	return err
}
