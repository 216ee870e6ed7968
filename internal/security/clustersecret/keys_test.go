package clustersecret

import (
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	first  = "fbff0102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1dff"
	second = "202122232425262728292a2b2c2d2e2f303132333435363738393a3b3c3d3e3f"
)

func read(t *testing.T, file string) *Keys {
	t.Helper()
	keys, err := Read(strings.NewReader(file), rand.Reader)
	if err != nil {
		t.Fatalf("Read(%q): %v", file, err)
	}
	return keys
}

// Nodes of different releases must derive the same CA. The expected key is from OpenSSL.
func TestDerivationIsStable(t *testing.T) {
	if id := read(t, first).Signer(); hex.EncodeToString(id[:]) != "67a1e0d869ced08ed281895180c9b820dcc636d7717dadcb3c5974f3ddfc7989" {
		t.Errorf("CA key = %x", id[:])
	}
}

func TestReadAcceptsFilesAsPeopleSaveThem(t *testing.T) {
	raw, _ := hex.DecodeString(first)
	want := []ID{read(t, first).Signer(), read(t, second).Signer()}
	for _, file := range []string{
		first + "\n" + second + "\n",
		"\uFEFF" + strings.ToUpper(first) + "\r\n\uFEFF" + second,
		"# new\n  " + first + " \t\n \n# old\n" + second + "\n" + first,
		base64.StdEncoding.EncodeToString(raw) + "\n" + second,
		base64.RawURLEncoding.EncodeToString(raw) + "\n" + second,
	} {
		if got := read(t, file).IDs(); !slices.Equal(got, want) {
			t.Errorf("Read(%q) has the secrets %v, want %v", file, got, want)
		}
	}
}

func TestReadRejectsInvalidFiles(t *testing.T) {
	var many string
	for range SecretsMax + 1 {
		s, _ := Generate(rand.Reader)
		many += s.Reveal() + "\n"
	}
	for file, want := range map[string]string{
		"":                         "empty",
		"# " + first:               "no secret",
		"fbff-is-my-password":      "secret 1 is not 256 bits",
		first[:43]:                 "secret 1 is not 256 bits",
		first + second:             "secret 1 is not 256 bits",
		second + "\n" + first[:62]: "secret 2 is not 256 bits",
		many:                       "at most 8",
	} {
		if _, err := Read(strings.NewReader(file), rand.Reader); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "fbff") {
			t.Errorf("Read(%q) = %v, want %q and no part of the file", file, err, want)
		}
	}
}

// handshake returns the errors of both sides.
func handshake(client, server *tls.Config) error {
	a, b := net.Pipe()
	result := make(chan error, 2)
	for nc, c := range map[net.Conn]*tls.Conn{a: tls.Client(a, client), b: tls.Server(b, server)} {
		go func() {
			defer nc.Close()
			err := c.Handshake()
			if err == nil && nc == a {
				_, err = io.ReadAll(c) // a rejection arrives after the client's handshake
			}
			result <- err
		}()
	}
	return errors.Join(<-result, <-result)
}

func TestHandshake(t *testing.T) {
	own, other := read(t, first), read(t, second)
	cert, _ := own.own()
	stranger, _ := other.own()
	present := func(c *tls.Certificate) func(*tls.Config) {
		return func(cfg *tls.Config) {
			cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c, nil }
		}
	}
	for want, change := range map[string]func(*tls.Config){
		"<nil>":                        func(c *tls.Config) { c.Time = func() time.Time { return time.Time{} } },
		"wrong cluster secret":         present(stranger),
		"didn't provide a certificate": present(&tls.Certificate{}),
		"invalid signature":            present(&tls.Certificate{Certificate: cert.Certificate, PrivateKey: stranger.PrivateKey}),
		"the peer uses secret":         present(&tls.Certificate{Certificate: slices.Concat(stranger.Certificate, cert.Certificate), PrivateKey: stranger.PrivateKey}),
		"unsupported versions":         func(c *tls.Config) { c.MinVersion, c.MaxVersion = tls.VersionTLS12, tls.VersionTLS12 },
	} {
		client := own.Config(new(ID))
		change(client)
		if err := handshake(client, own.Config(new(ID))); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("handshake = %v, want %s", err, want)
		}
	}
}
