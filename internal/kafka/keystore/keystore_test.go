package keystore

import (
	"bytes"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/secret"
)

// password protects the files that testdata/generate makes with keytool and openssl.
const password = "hunter2"

const fullChain = "leaf issuer root"

func read(t testing.TB, name string) []byte {
	data, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func names(all []*x509.Certificate) string {
	var names []string
	for _, cert := range all {
		names = append(names, cert.Subject.CommonName)
	}
	return strings.Join(names, " ")
}

// presented returns the names in the chain of a key, or else the error's text.
func presented(certData, keyData []byte, storePassword, keyPassword string) string {
	certFile, certErr := Decode(certData, secret.New(storePassword))
	keyFile, keyErr := Decode(keyData, secret.New(storePassword))
	if err := errors.Join(certErr, keyErr); err != nil {
		return strings.Split(err.Error(), "\n")[0]
	}
	key, err := keyFile.Key(secret.New(keyPassword))
	if err != nil {
		return err.Error()
	}
	pair, err := certFile.Pair(key)
	if err != nil {
		return err.Error()
	}
	chain, _ := parseCertificates(pair.Certificate)
	return names(chain)
}

func TestPairsFromKeytoolAndOpenSSL(t *testing.T) {
	for _, c := range []struct {
		cert, key string
		encrypted bool
		want      string
	}{
		{cert: "converted.pem", key: "converted.pem", encrypted: false, want: fullChain},
		{cert: "keytool.jks", key: "keytool.jks", encrypted: true, want: fullChain},
		{cert: "keytool.p12", key: "keytool.p12", encrypted: true, want: fullChain},
		{cert: "openssl.p12", key: "openssl.p12", encrypted: true, want: fullChain},
		{cert: "legacy.p12", key: "legacy.p12", encrypted: true, want: fullChain},
		{cert: "pem.p7b", key: "leaf.key", encrypted: false, want: fullChain},
		{cert: "der.p7b", key: "sec1.der", encrypted: false, want: fullChain},
		{cert: "chain.pem", key: "leaf-aes256.key", encrypted: true, want: fullChain},
		{cert: "chain.pem", key: "leaf-aes128-sha1-der.key", encrypted: true, want: fullChain},
		{cert: "chain.pem", key: "leaf-aes192-sha512.key", encrypted: true, want: fullChain},
		{cert: "chain.pem", key: "leaf-sha1-3des.key", encrypted: true, want: fullChain},
		{cert: "chain.pem", key: "leaf-md5-des.key", encrypted: true, want: fullChain},
		{cert: "chain.pem", key: "leaf-traditional.key", encrypted: true, want: fullChain},
		{cert: "other.crt", key: "other.key", encrypted: true, want: "other"},
		{cert: "other.der", key: "pkcs1.der", encrypted: false, want: "other"},
		{cert: "edwards.crt", key: "edwards.key", encrypted: false, want: "edwards"},
		{cert: "chain.pem", key: "edwards.key", encrypted: false, want: ErrMismatch.Error()},
		{cert: "chain.pem", key: "scrypt.key", encrypted: false, want: errEncryption.Error()},
		{cert: "chain.pem", key: "trust.p12", encrypted: true, want: ErrNoKey.Error()},
		{cert: "chain.pem", key: "two-keys.jks", encrypted: false, want: errSeveralKeys.Error()},
		{cert: "chain.pem", key: "two-keys.p12", encrypted: false, want: errSeveralKeys.Error()},
		{cert: "chain.pem", key: "key-password.jks", encrypted: true, want: ErrPassword.Error()},
		{cert: "trust.jceks", key: "leaf.key", encrypted: false, want: "a JCEKS store is not supported; " + convertStore},
	} {
		cert, key := read(t, c.cert), read(t, c.key)
		if got := presented(cert, key, password, password); got != c.want {
			t.Errorf("%s with %s: got %q, want %q", c.cert, c.key, got, c.want)
		}
		if got := presented(cert, key[:len(key)/2], password, password); !strings.Contains(got, "incomplete") && c.cert != "trust.jceks" {
			t.Errorf("the first half of %s: got %q", c.key, got)
		}
		if !c.encrypted {
			continue
		}
		for _, wrong := range []string{"", "wrong"} {
			if got := presented(cert, key, wrong, wrong); got != ErrPassword.Error() {
				t.Errorf("%s with the password %q: got %q", c.key, wrong, got)
			}
		}
	}
}

func TestKeyMayHaveItsOwnPassword(t *testing.T) {
	store := read(t, "key-password.jks")
	if got := presented(store, store, password, "hunter2-schlüssel"); got != fullChain {
		t.Errorf("got %q, want %q", got, fullChain)
	}
}

func TestUnsupportedJKSPasswordIsNotCalledWrong(t *testing.T) {
	store := read(t, "keytool.jks")
	for _, got := range []string{presented(store, store, "€", password), presented(store, store, password, "€")} {
		if !strings.Contains(got, "Latin-1") {
			t.Errorf("got %q, want an error that names Latin-1", got)
		}
	}
}

func TestEncryptedKeysSurviveOtherLineBreaks(t *testing.T) {
	for _, name := range []string{"leaf-traditional.key", "leaf-aes256.key"} {
		for _, lineBreak := range []string{" ", "\r\n", "\r", "\n  "} {
			key := bytes.ReplaceAll(read(t, name), []byte("\n"), []byte(lineBreak))
			if got := presented(read(t, "chain.pem"), key, "", password); got != fullChain {
				t.Errorf("%s with %q: got %q", name, lineBreak, got)
			}
		}
	}
}

func TestTrustedCertificates(t *testing.T) {
	for _, c := range []struct {
		file, password string
		purpose        Purpose
		want           string
	}{
		{"trust.jks", password, Clients, "other root"},
		{"trust.jks", "", Clients, "other root"},
		{"trust.p12", password, Clients, "other root"},
		{"unprotected.p12", "changeit", Clients, "other root"},
		{"keytool.jks", password, Clients, "leaf other root"},
		{"keytool.p12", password, Clients, "leaf other root"},
		{"openssl.p12", password, Clients, "leaf"},
		{"extra-cas.p12", password, Clients, "leaf"},
		{"key-password.jks", password, Clients, "leaf"},
		{"der.p7b", "", Servers, "issuer leaf root"},
		{"trusted.pem", "", Servers, "root"},
		{"trusted.pem", "", Clients, "other"},
	} {
		f, err := Decode(read(t, c.file), secret.New(c.password))
		if err != nil {
			t.Fatalf("%s: %v", c.file, err)
		}
		cas, skipped, err := f.CAs(c.purpose)
		if got := strings.Join(slices.Sorted(strings.FieldsSeq(names(cas))), " "); got != c.want || skipped != nil {
			t.Errorf("%s: CAs = %q, %v, %v; want %q", c.file, got, skipped, err, c.want)
		}
	}
}

func TestBundleSkipsCommentsAndReportsCorruptBlocks(t *testing.T) {
	other := string(read(t, "other.crt"))
	f, _ := Decode([]byte("# "+strings.ReplaceAll(other, "\n", "\n# ")+"\n"+other[:200]+"\n"+string(read(t, "root.crt"))), secret.Value{})
	if cas, skipped, err := f.CAs(Servers); names(cas) != "root" || len(skipped) != 1 {
		t.Errorf("CAs = %q, %v, %v; want root and one skipped block", names(cas), skipped, err)
	}
}

func FuzzErrorsOmitThePassword(f *testing.F) {
	for _, name := range []string{"converted.pem", "keytool.jks", "unprotected.p12", "der.p7b", "leaf-aes128-sha1-der.key", "leaf-traditional.key"} {
		f.Add(read(f, name))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if got := presented(data, data, "", password); strings.Contains(got, password) {
			t.Errorf("error = %s", got)
		}
	})
}

func TestTextIsNotTakenForABinaryFormat(t *testing.T) {
	var noPassword secret.Value
	for first := ' '; first <= '~'; first++ {
		text := string(first) + "a2V5\n"
		if _, err := Decode([]byte(text), noPassword); err == nil || !strings.Contains(err.Error(), "expected PEM") {
			t.Errorf("Decode(%q): error = %v, want the list of formats", text, err)
		}
	}
}
