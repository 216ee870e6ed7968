package clientsecurity

import (
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// serveTLS completes handshakes with a certificate, and returns its address.
func serveTLS(t *testing.T, pair testcert.Pair) string {
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair.Certificate()}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			_ = conn.(*tls.Conn).Handshake()
			_ = conn.Close()
		}
	}()
	return l.Addr().String()
}

func TestBrokerCertificateIsVerified(t *testing.T) {
	ca := testcert.NewCA()
	old := testcert.ServerTemplate("127.0.0.1")
	old.NotAfter = time.Date(2001, 1, 1, 0, 0, 0, 0, time.UTC)
	nameless := testcert.ServerTemplate("node")
	nameless.DNSNames = nil
	good, expired := serveTLS(t, ca.Server()), serveTLS(t, ca.Issue(old))
	otherHost, otherCA := serveTLS(t, ca.Server("other.example")), serveTLS(t, testcert.NewCA().Server())
	for _, x := range []struct{ address, properties, want string }{
		{good, "", ""},
		{expired, "", "expired"},
		{otherHost, hostCheckKey + "=HTTPS", "with 127.0.0.1 in its subjectAltName"},
		{otherHost, "", "certificate is valid for other.example, not 127.0.0.1"},
		{serveTLS(t, ca.Issue(nameless)), "", "if this is the peer port"},
		{otherHost, hostCheckKey + "=", ""},
		{otherHost, hostCheckKey + "=none", ""},
		{otherCA, "", "unknown CA; set ssl.ca.location"},
		{otherCA, hostCheckKey + "=", "unknown CA"},
		{expired, hostCheckKey + "=", "expired"},
		{otherCA, "enable.ssl.certificate.verification=false", ""},
	} {
		c := mustParse(t, "security.protocol=SSL|ssl.ca.pem="+string(ca.PEM)+"|"+x.properties)
		conn, err := c.Dialer(time.Minute)(t.Context(), "tcp", x.address)
		if err == nil {
			_ = conn.Close()
		}
		if refusal := c.Classify(err); (err == nil) != (x.want == "") || err != nil && (refusal == nil || !strings.Contains(refusal.Error(), x.want)) {
			t.Errorf("%+v: error = %v, explained as %v", x, err, refusal)
		}
		if c.TLS.InsecureSkipVerify != (len(c.Warnings) == 1) {
			t.Errorf("%+v: warnings = %v", x, c.Warnings)
		}
	}
}

// A broker that restarts closes connections too, and its clients must keep retrying.
func TestClosedConnectionAloneIsNoRefusal(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			_ = conn.Close()
		}
	}()
	for _, c := range []*Config{nil, mustParse(t, "security.protocol=SSL")} {
		_, err := c.askMechanisms(t.Context(), l.Addr().String())
		if refusal := c.Explain(t.Context(), l.Addr().String(), err); !NeedsExamination(err) || refusal != nil {
			t.Errorf("%s: error = %v, explained as %v", c.Protocol(), err, refusal)
		}
	}
}
