//go:build integration

package pgconnect

import (
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

const (
	password    = "SECRET"
	sessionName = "current_setting('application_name')"
	ownTLS      = " FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
)

// secured is a server that needs TLS and a password, and asks for a client certificate.
type secured struct {
	*pgtest.Server
	ca *testcert.CA
}

func TestSettingsWithServer(t *testing.T) {
	ca := testcert.NewCA()
	s := secured{ca: ca, Server: pgtest.New(t, pgtest.Options{
		Password: password, CA: ca, Hosts: []string{"127.0.0.1", "db.invalid"},
		Settings: map[string]string{"ssl_ca_file": "ca.crt"},
	})}

	// Whatever a test leaves out, the connection goes to this server.
	t.Setenv("PGHOST", "127.0.0.1")
	t.Setenv("PGPORT", portOf(s.Addr))
	t.Setenv("PGUSER", pgtest.User)
	t.Setenv("PGPASSWORD", password)
	t.Setenv("PGSSLMODE", "verify-full")
	t.Setenv("PGSSLROOTCERT", s.CAFile())

	t.Run("parameters", s.testParameters)
	t.Run("hostaddr", s.testHostAddress)
	t.Run("default", s.testDefaultMode)
	t.Run("rotation", s.testRotation)
	t.Run("revocation", s.testRevocation)
}

func (s secured) testParameters(t *testing.T) {
	const vendors = "keepalives=1&keepalives_idle=30&keepalives_interval=10&keepalives_count=5&tcp_user_timeout=9000&" +
		"gssencmode=disable&gsslib=gssapi&gssdelegation=0&krbsrvname=postgres&channel_binding=require&sslcompression=0&" +
		"sslsni=1&load_balance_hosts=disable&hostaddr=127.0.0.1&ssl_min_protocol_version=TLSv1.2&pgbouncer=true"

	for _, c := range []struct{ query, expression, want string }{
		{vendors, sessionName, "oncemq-outbox"},
		{"gssencmode=prefer&ssl=true", sessionName, "oncemq-outbox"},
		{"fallback_application_name=spare", sessionName, "spare"},
		{"fallback_application_name=spare&application_name=own", sessionName, "own"},
		{"ssl_max_protocol_version=TLSv1.2", "SELECT version" + ownTLS, "TLSv1.2"},
		{"ssl_min_protocol_version=TLSv1.3", "SELECT version" + ownTLS, "TLSv1.3"},
		{"search_path=billing", "current_setting('search_path')", "billing"},
		{"options=-c%20search_path%3Dbilling", "current_setting('search_path')", "billing"},
	} {
		expect(t, open(t, urlOf(c.query, s.Addr)), c.expression, c.want)
	}

	// The server quotes a setting that it rejects.
	for _, rest := range []string{"SECRET=SECRET", "work_mem=SECRET", "SECRET.-=SECRET", "wal_level=SECRET"} {
		expectError(t, open(t, urlOf("password=SECRET&"+rest, s.Addr)), "does not know a parameter")
	}

	_, err := pgtest.Connect(t, s.URL("postgres")).Exec(t.Context(), "ALTER SYSTEM SET ssl_max_protocol_version = 'TLSv1.2'")
	noError(t, err)
	noError(t, s.Stop(t.Context()))
	noError(t, s.Restart(t.Context()))
	t.Setenv("PGSSLMINPROTOCOLVERSION", "TLSv1.3")
	expectError(t, open(t, ""), "protocol version")
}

func (s secured) testHostAddress(t *testing.T) {
	const encrypted = "SELECT ssl" + ownTLS

	t.Setenv("PGHOSTADDR", "127.0.0.1")
	expect(t, open(t, "host=db.invalid"), encrypted, "true")
	expectError(t, open(t, "host=other.invalid"), "not other.invalid")
	expect(t, open(t, "host=other.invalid,db.invalid hostaddr=127.0.0.1,127.0.0.1"), encrypted, "true")

	t.Setenv("PGHOST", "")
	expect(t, open(t, ""), encrypted, "true")
	expect(t, open(t, "postgres:///postgres?hostaddr=127.0.0.1,127.0.0.1"), encrypted, "true")
}

// connectRemotely connects to an address beyond loopback, which the dialer replaces with addr. It
// returns the explained error, or "connected".
func connectRemotely(t *testing.T, addr, parameters string) string {
	t.Helper()
	config := open(t, "hostaddr=192.0.2.1 "+parameters).Config()
	noError(t, config.BeforeConnect(t.Context(), config.ConnConfig))
	config.ConnConfig.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}

	conn, err := pgx.ConnectConfig(t.Context(), config.ConnConfig)
	if err != nil {
		return Explain(err).Error()
	}
	noError(t, conn.Close(t.Context()))
	return "connected"
}

// Each error names a safe and an unsafe way out, and the cases after it take them.
func (s secured) testDefaultMode(t *testing.T) {
	t.Setenv("PGSSLMODE", "")
	t.Setenv("PGSSLROOTCERT", "")
	plain := pgtest.New(t, pgtest.Options{})
	trusted := " sslrootcert=" + s.CAFile()

	for _, c := range []struct{ addr, parameters, want string }{
		{s.Addr, "host=db.invalid", "CA in sslrootcert (PGSSLROOTCERT), or set sslmode=require"},
		{s.Addr, "host=db.invalid" + trusted, "connected"},
		{s.Addr, "host=db.invalid sslmode=require", "connected"},
		{s.Addr, "host=other.invalid" + trusted, "with the address in hostaddr if necessary, or set sslmode=verify-ca"},
		{s.Addr, "host=other.invalid sslmode=verify-ca" + trusted, "connected"},
		{plain.Addr, "host=db.invalid", "turn on ssl in the database, or set sslmode=disable"},
		{plain.Addr, "host=db.invalid sslmode=disable", "connected"},
	} {
		if got := connectRemotely(t, c.addr, c.parameters); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %q", c.parameters, got, c.want)
		}
	}

	for _, addr := range []string{s.Addr, plain.Addr} {
		expect(t, open(t, urlOf("", addr)), "1", "1")
	}
}

// rotate replaces a file of a working pool in the steps that a careless tool would take.
func rotate(t *testing.T, pool *pgxpool.Pool, path string, content []byte) {
	t.Helper()
	noError(t, os.Remove(path))
	expectError(t, pool, "")
	noError(t, os.WriteFile(path, content[:3], 0o600))
	expectError(t, pool, "")
	noError(t, os.WriteFile(path, content, 0o600))
}

func (s secured) testRotation(t *testing.T) {
	dir := t.TempDir()

	t.Run("client certificate", func(t *testing.T) {
		cert, key := s.ca.Client(pkix.Name{CommonName: "old"}).Write(dir, "client")
		pool := open(t, "sslcert="+cert+" sslkey="+key)
		expect(t, pool, "SELECT client_dn"+ownTLS, "old")

		next := s.ca.Client(pkix.Name{CommonName: "new"})
		rotate(t, pool, cert, next.CertPEM)
		expectError(t, pool, "sslcert and sslkey")
		rotate(t, pool, key, next.KeyPEM)
		expect(t, pool, "SELECT client_dn"+ownTLS, "new")
	})

	t.Run("root certificate", func(t *testing.T) {
		root := testcert.NewCA().Write(dir, "root")
		pool := open(t, "sslrootcert="+root)
		expectError(t, pool, "unknown authority")
		rotate(t, pool, root, s.ca.PEM)
		expect(t, pool, "1", "1")
	})

	t.Run("password file", func(t *testing.T) {
		t.Setenv("PGPASSWORD", "")
		file := testcert.WriteFile(dir, "passwords", []byte("*:*:*:*:old"))
		pool := open(t, "passfile="+file)
		expectError(t, pool, "password authentication failed")
		rotate(t, pool, file, []byte("*:*:*:*:"+password))
		expect(t, pool, "1", "1")
	})

	t.Run("service file", func(t *testing.T) {
		file := testcert.WriteFile(dir, "services", []byte("[shop]\napplication_name=old"))
		pool := open(t, "service=shop servicefile="+file)
		expect(t, pool, sessionName, "old")
		rotate(t, pool, file, []byte("[shop]\napplication_name=new"))
		expect(t, pool, sessionName, "new")
	})
}

func (s secured) testRevocation(t *testing.T) {
	content, err := os.ReadFile(filepath.Join(filepath.Dir(s.CAFile()), "server.crt"))
	noError(t, err)
	block, _ := pem.Decode(content)
	certificate, err := x509.ParseCertificate(block.Bytes)
	noError(t, err)

	empty := s.ca.Revoke(testcert.NotAfter)
	foreign := testcert.NewCA().Revoke(testcert.NotAfter, certificate)
	expired := s.ca.Revoke(time.Date(2001, 1, 1, 0, 0, 0, 0, time.UTC))

	for _, c := range []struct{ name, variable, value, file, sslmode string }{
		{"file", "PGSSLCRL", "root.crl", "root.crl", "verify-full"},
		{"directory", "PGSSLCRLDIR", "", "0123abcd.r0", "verify-ca"},
		{"home", "HOME", "", ".postgresql/root.crl", "require"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			noError(t, os.Mkdir(filepath.Join(dir, ".postgresql"), 0o700))
			path := testcert.WriteFile(dir, c.file, empty)
			t.Setenv(c.variable, filepath.Join(dir, c.value))
			pool := open(t, "sslmode="+c.sslmode)
			expect(t, pool, "1", "1")

			testcert.WriteFile(dir, c.file, slices.Concat(foreign, s.ca.Revoke(testcert.NotAfter, certificate)))
			expectError(t, pool, "is revoked")
			for _, insufficient := range [][]byte{foreign, expired, slices.Concat(foreign, empty[:100])} {
				testcert.WriteFile(dir, c.file, insufficient)
				expectError(t, pool, "is missing or has expired")
			}

			if c.variable != "HOME" { // the default file is optional
				rotate(t, pool, path, empty)
			}
			testcert.WriteFile(dir, c.file, slices.Concat(foreign, empty))
			expect(t, pool, "1", "1")
		})
	}
}
