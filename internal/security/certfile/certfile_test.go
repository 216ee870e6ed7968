package certfile

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/binary"
	"encoding/pem"
	"io"
	"io/fs"
	"log/slog"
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
		got, err := Files{Cert: "all", Key: "all"}.readPair(disk{"all": content}.open)
		if err != nil || len(got.Certificate) != 2 || !got.Leaf.Equal(pair.Certificate().Leaf) {
			t.Errorf("%s: error %v, want the certificate and its CA", name, err)
		}
	}
}

func TestUnusableFilesAreNamed(t *testing.T) {
	ca := testcert.NewCA()
	pair := ca.Server()
	key, _ := pem.Decode(pair.KeyPEM)
	for want, change := range map[string]func(disk){
		"key file key: permission denied":                         func(d disk) { delete(d, "key") },
		"key file key does not fit the first certificate in cert": func(d disk) { d["key"] = string(ca.Server().KeyPEM) },
		`cert: found "PRIVATE KEY", but no certificate`:           func(d disk) { d["cert"] = d["key"] },
		`key: found "CERTIFICATE", but no private key`:            func(d disk) { d["key"] = d["cert"] },
		"the key is encrypted":                                    func(d disk) { d["key"] = strings.ReplaceAll(d["key"], "PRIVATE", "ENCRYPTED PRIVATE") },
		"Java keystore (JKS) is not supported":                    func(d disk) { d["cert"] = "\xfe\xed\xfe\xed\x00" },
		"DER and PKCS #12 are not supported":                      func(d disk) { d["key"] = string(key.Bytes) },
		"cert: a PEM block is incomplete":                         func(d disk) { d["cert"] += string(ca.PEM[:100]) },
		"client CA file ca: no PEM data":                          func(d disk) { d["ca"] = "" },
		"larger than 1048576 bytes":                               func(d disk) { d["ca"] += strings.Repeat("\n", FileBytesMax) },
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
		if name := r.Certificate().Subject.CommonName; name != wantName || r.Failures() != wantFailures ||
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
	step("second", "no PEM data", 6)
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
