package certfile

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/binary"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// disk holds files by name.
type disk map[string]string

func (d disk) open(path string) (io.ReadCloser, error) {
	content, ok := d[path]
	if !ok {
		return nil, &fs.PathError{Op: "open", Path: path, Err: fs.ErrPermission}
	}
	return io.NopCloser(strings.NewReader(content)), nil
}

func (d disk) put(p testcert.Pair) { d["cert"], d["key"] = string(p.CertPEM), string(p.KeyPEM) }

// fixture returns a file that keytool or openssl has made.
func fixture(t *testing.T, name string) string {
	data, err := os.ReadFile("../../kafka/keystore/testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

var files = Files{Cert: "cert", Key: "key", ClientCA: "ca"}

func TestFilesAreReadAsEditorsSaveThem(t *testing.T) {
	ca := testcert.NewCA()
	pair := ca.Server()
	text := string(pair.KeyPEM) + string(pair.CertPEM) + string(ca.PEM)
	utf16 := []byte{0xff, 0xfe}
	for _, c := range text {
		utf16 = binary.LittleEndian.AppendUint16(utf16, uint16(c))
	}
	for name, content := range map[string]string{
		"plain":               text,
		"CRLF":                strings.ReplaceAll(text, "\n", "\r\n"),
		"CR":                  strings.ReplaceAll(text, "\n", "\r"),
		"indented":            "  " + strings.ReplaceAll(text, "\n", " \n  "),
		"byte order marks":    strings.ReplaceAll(text, "-----BEGIN", "\ufeff-----BEGIN"),
		"UTF-16":              string(utf16),
		"from PKCS #12":       strings.ReplaceAll(text, "-----BEGIN", "Bag Attributes\n    localKeyID: 01\n-----BEGIN"),
		"no final line break": strings.ReplaceAll(strings.TrimSpace(text), "-----\n-----", "----------"),
	} {
		r := reader{Files: Files{Cert: "all", Key: "all"}, open: disk{"all": content}.open}
		got, _, err := r.pair()
		if err != nil || len(got.Certificate) != 2 || !got.Leaf.Equal(pair.Certificate().Leaf) {
			t.Errorf("%s: error %v, want the certificate and its CA", name, err)
		}
	}
}

func TestUnusableFilesAreNamed(t *testing.T) {
	ca := testcert.NewCA()
	pair := ca.Server()
	for want, change := range map[string]func(disk){
		"key file key: permission denied":                   func(d disk) { delete(d, "key") },
		"key file key does not fit any certificate in cert": func(d disk) { d["key"] = string(ca.Server().KeyPEM) },
		"cert: contains no certificate":                     func(d disk) { d["cert"] = d["key"] },
		"key: contains no private key":                      func(d disk) { d["key"] = d["cert"] },
		"key: the password is missing":                      func(d disk) { d["key"] = fixture(t, "leaf-aes256.key") },
		"ca: PEM block 2: incomplete":                       func(d disk) { d["ca"] += string(ca.PEM[:100]) },
		"cert: PEM block 2: incomplete":                     func(d disk) { d["cert"] += string(ca.PEM[:100]) },
		"client CA file ca: expected PEM":                   func(d disk) { d["ca"] = "" },
		"larger than 1048576 bytes":                         func(d disk) { d["ca"] += strings.Repeat("\n", FileBytesMax) },
	} {
		d := disk{"ca": string(ca.PEM)}
		d.put(pair)
		change(d)
		err := files.Check(d.open)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), strings.Split(string(pair.KeyPEM), "\n")[2][:20]) {
			t.Errorf("error = %v, want %q and nothing of the key", err, want)
		}
	}
}

func TestReloadKeepsWhatWorks(t *testing.T) {
	ca, otherCA := testcert.NewCA(), testcert.NewCA()
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	issue := func(name string, from, until time.Duration) testcert.Pair {
		return ca.Issue(&x509.Certificate{Subject: pkix.Name{CommonName: name}, NotBefore: now.Add(from), NotAfter: now.Add(until)})
	}
	d := disk{"ca": string(ca.PEM)}
	d.put(issue("first", 0, time.Hour))
	var log bytes.Buffer
	r, err := NewReloader(files, d.open, slog.New(slog.NewTextHandler(&log, nil)), func() time.Time { return now })
	if err != nil {
		t.Fatal(err)
	}
	// Each step reloads twice, and must log at most once.
	step := func(wantName, wantLog string, wantFailures int64) {
		t.Helper()
		r.Reload()
		r.Reload()
		lines := strings.Count(log.String(), "\n")
		if name := r.current.Load().Certificates[0].Leaf.Subject.CommonName; name != wantName || r.Failures() != wantFailures ||
			lines != min(len(wantLog), 1) || !strings.Contains(log.String(), wantLog) {
			t.Fatalf("certificate %s, %d failures, log %q; want %s, %d and %q", name, r.Failures(), &log, wantName, wantFailures, wantLog)
		}
		log.Reset()
	}
	step("first", "", 0)
	second := issue("second", 0, time.Hour)
	d["cert"] = string(second.CertPEM)
	step("first", "does not fit", 2)
	d["ca"] = string(otherCA.PEM)
	step("first", "client CAs reloaded", 4)
	d.put(second)
	step("second", "certificate reloaded", 4)
	d["ca"] = ""
	step("second", "expected PEM", 6)
	if config, _ := r.Config().GetConfigForClient(nil); !config.ClientCAs.Equal(otherCA.ClientConfig().RootCAs) {
		t.Error("the client CAs are not those of the last usable file")
	}
	d["ca"] = string(otherCA.PEM)
	d.put(issue("expired", -2*time.Hour, -time.Hour))
	step("second", "expired at", 8)
	d.put(issue("early", time.Minute, time.Hour))
	step("second", "not valid before", 10)
	now = now.Add(time.Minute)
	step("early", "certificate reloaded", 10)
	now = now.Add(time.Hour)
	step("early", "clients will reject it", 10)
}

func TestReloadChecksIntermediatesAndClientCAs(t *testing.T) {
	root, issuer, other := testcert.NewCA(), testcert.NewCA(), testcert.NewCA()
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	sign := func(ca, subject *testcert.CA, days int) string {
		return string(ca.Certify(subject, now.AddDate(0, 0, days)))
	}
	chain, cas, crossSigned := sign(root, issuer, 10), sign(root, root, 20), sign(other, root, -1)
	// Each case starts with the first intermediates and CAs, and reloads the second with a new leaf.
	for name, c := range map[string]struct {
		chain, cas [2]string
		failures   int64
		expiryDays int
		log        string
	}{
		"expired intermediate":       {[2]string{chain, sign(root, issuer, -1)}, [2]string{cas, cas}, 1, 10, "keeping the previous"},
		"beside its renewal":         {[2]string{chain, sign(root, issuer, -1) + sign(root, issuer, 15)}, [2]string{cas, cas}, 0, 15, ""},
		"expired but not needed":     {[2]string{chain, chain + sign(root, root, -1) + sign(root, other, -1)}, [2]string{cas, cas}, 0, 10, ""},
		"expired and already in use": {[2]string{chain + crossSigned, chain + crossSigned}, [2]string{cas, cas}, 0, -1, "clients will reject it"},
		"expired CA":                 {[2]string{}, [2]string{cas, sign(root, root, -1)}, 1, 20, "keeping the previous"},
		"expired CA beside a valid":  {[2]string{}, [2]string{cas, sign(other, other, -1) + cas}, 0, 20, "using the others"},
		"the same from the start":    {[2]string{}, [2]string{crossSigned + cas, crossSigned + cas}, 0, 20, "using the others"},
		"CA that expires next":       {[2]string{}, [2]string{cas, cas + sign(other, other, 3)}, 0, 3, ""},
		"renewed CA":                 {[2]string{}, [2]string{cas, cas + sign(root, root, 30)}, 0, 30, ""},
		"no valid CA from the start": {[2]string{}, [2]string{crossSigned, crossSigned}, 0, -1, "all clients will be rejected"},
	} {
		d := disk{}
		put := func(i int) {
			d.put(issuer.Server())
			d["cert"], d["ca"] = d["cert"]+c.chain[i], c.cas[i]
		}
		put(0)
		var log bytes.Buffer
		r, err := NewReloader(files, d.open, slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})), func() time.Time { return now })
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		put(1)
		r.Reload()
		if r.Failures() != c.failures || !r.Expiry().Equal(now.AddDate(0, 0, c.expiryDays)) ||
			!strings.Contains(log.String(), c.log) || strings.Count(log.String(), "\n") != min(len(c.log), 1) {
			t.Errorf("%s: %d failures, expiry %s, log %q; want %d, %d days and %q", name, r.Failures(), r.Expiry(), &log, c.failures, c.expiryDays, c.log)
		}
	}
}

func TestPasswordIsReloadedWithItsStore(t *testing.T) {
	d := disk{"pw": "old"}
	d.put(testcert.NewCA().Server())
	later := func() time.Time { return testcert.NotAfter }
	r, err := NewReloader(Files{Cert: "cert", Key: "key", KeyPassword: Password{File: "pw"}}, d.open, slog.New(slog.DiscardHandler), later)
	if err != nil {
		t.Fatal(err)
	}
	d["cert"], d["key"] = fixture(t, "keytool.jks"), fixture(t, "keytool.jks")
	r.Reload()
	d["pw"] = "hunter2\r\n"
	r.Reload()
	decrypted := r.files.key.signer
	r.Reload()
	if name := r.pair.Leaf.Subject.CommonName; name != "leaf" || r.Failures() != 1 || r.files.key.signer != decrypted {
		t.Errorf("certificate %s after %d failures; want leaf after 1, and one decryption", name, r.Failures())
	}
}
