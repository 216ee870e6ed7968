package pgconnect

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// TestMain keeps the developer's variables and files out of the tests.
func TestMain(m *testing.M) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "PG") {
			_ = os.Unsetenv(name)
		}
	}
	_ = os.Setenv("HOME", os.DevNull)
	m.Run()
}

// openError returns the error of Open, which does not connect.
func openError(url string) string {
	pool, err := Open(url)
	if err != nil {
		return err.Error()
	}
	pool.Close()
	return ""
}

func TestUnsupportedParameterIsNamed(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct{ name, value, variable string }{
		{"gssencmode", "require", "PGGSSENCMODE"},
		{"gssdelegation", "1", "PGGSSDELEGATION"},
		{"requirepeer", "SECRET", "PGREQUIREPEER"},
		{"requiressl", "1", "PGREQUIRESSL"},
		{"sslcrl", "SECRET", "PGSSLCRL"}, // sslmode=prefer verifies nothing
		{"sslcrldir", "SECRET", "PGSSLCRLDIR"},
		{"hostaddr", "SECRET", "PGHOSTADDR"},
		{"hostaddr", "127.0.0.1,127.0.0.1", "PGHOSTADDR"},
		{"sslmode", "SECRET", "PGSSLMODE"},
		{"sslnegotiation", "SECRET", "PGSSLNEGOTIATION"},
		{"channel_binding", "SECRET", "PGCHANNELBINDING"},
		{"require_auth", "SECRET", "PGREQUIREAUTH"},
		{"connect_timeout", "SECRET", "PGCONNECT_TIMEOUT"},
		{"target_session_attrs", "SECRET", "PGTARGETSESSIONATTRS"},
		{"load_balance_hosts", "SECRET", "PGLOADBALANCEHOSTS"},
		{"ssl_min_protocol_version", "SECRET", "PGSSLMINPROTOCOLVERSION"},
		{"ssl_max_protocol_version", "TLSv1.1", "PGSSLMAXPROTOCOLVERSION"},
		{"keepalives_idle", "SECRET", ""},
		{"keepalives_count", "128", ""},
		{"tcp_user_timeout", "-1", ""},
		{"replication", "database", ""},
		{"sslkeylogfile", "SECRET", ""},
		{"oauth_client_secret", "SECRET", ""},
		{"scram_client_key", "SECRET", ""},
		{"ssl", "false", ""},
		{"sslaccept", "strict", ""},
		{"schema", "SECRET", ""},
		{"currentSchema", "SECRET", ""},
		{"targetServerType", "primary", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			check := func(url string) {
				t.Helper()
				if got := openError(url); !strings.Contains(got, c.name) || strings.Contains(got, "SECRET") {
					t.Errorf("Open(%q) = %q, want an error with the name and without the value", url, got)
				}
			}

			pair := c.name + "=" + c.value
			check("postgres://app:SECRET@127.0.0.1/shop?" + pair)
			check("host=127.0.0.1 password='SECRET SECRET=\\' SECRET' " + pair)
			check("service=shop servicefile=" + testcert.WriteFile(dir, "services", []byte("[shop]\nhost=127.0.0.1\n"+pair)))
			if c.variable != "" {
				t.Setenv(c.variable, c.value)
				check("postgres://127.0.0.1/shop")
			}
		})
	}
}

func TestStringOverridesServiceAndServiceOverridesVariable(t *testing.T) {
	dir := t.TempDir()
	testcert.WriteFile(dir, "pg_service.conf", []byte("[good]\ngssencmode=disable\n[bad]\ngssencmode=require\n"))
	t.Setenv("PGSYSCONFDIR", dir)
	t.Setenv("PGSERVICEFILE", testcert.WriteFile(dir, "own", []byte("[own]\ngssencmode=prefer\n")))
	t.Setenv("PGGSSENCMODE", "require")

	for url, valid := range map[string]bool{
		"":                                    false,
		"service=own":                         true,
		"service=good":                        true,
		"postgres://?service=good":            true,
		"service=bad":                         false,
		"service=bad gssencmode = 'disable'":  true,
		"postgres://?gssencmod%65=dis%61ble":  true,
		"password='a gssencmode=disable'":     false,
		`password=a\ gssencmode=disable`:      false,
		"service=missing gssencmode=disable":  false,
		"gssencmode=disable hostaddr=::1,::1": true,
	} {
		if got := openError(url); (got == "") != valid {
			t.Errorf("Open(%q) = %q, want valid = %v", url, got, valid)
		}
	}
}

func TestEachAddressOfANameIsAServer(t *testing.T) {
	s, err := readSettings("host=both,one,/run,one port=1,2,3,4 sslmode=prefer")
	if err != nil {
		t.Fatal(err)
	}
	lookup := func(_ context.Context, host string) ([]string, error) {
		return map[string][]string{"both": {"::1", "127.0.0.1"}, "one": {"::1"}}[host], nil
	}

	var got []string
	for _, server := range resolve(t.Context(), lookup, s.servers) {
		name := "-"
		if config := server.transports[0]; config != nil {
			name = config.ServerName
		}
		got = append(got, fmt.Sprintf("%s %d %s %d", server.host, server.port, name, len(server.transports)))
	}
	const want = "::1 1 both 2, 127.0.0.1 1 both 2, one 2 one 2, /run 3 - 1, one 4 one 2"
	if got := strings.Join(got, ", "); got != want {
		t.Errorf("host, port, certified name and transports = %s, want %s", got, want)
	}
}

// modeOf returns the sslmode that a server's transports amount to, with the name that is verified.
func modeOf(s server) string {
	switch config := s.transports[0]; {
	case len(s.transports) > 1:
		return "prefer"
	case config == nil:
		return "disable"
	case config.InsecureSkipVerify:
		return "require"
	default:
		return "verify-full:" + config.ServerName
	}
}

func TestServerBeyondLoopbackIsVerifiedByDefault(t *testing.T) {
	services := " servicefile=" + testcert.WriteFile(t.TempDir(), "services", []byte("[far]\nhost=db\n[plain]\nhost=db\nsslmode=disable\n"))
	for _, c := range []struct{ url, variable, want string }{
		{url: "host=localhost,127.0.0.2,::1,/run", want: "prefer prefer prefer disable"},
		{url: "postgres://db,localhost,192.0.2.1/shop", want: "verify-full:db prefer verify-full:192.0.2.1"},
		{url: "host=localhost.example.com sslsni=0", want: "verify-full:localhost.example.com"},
		{url: "host=db,localhost hostaddr=127.0.0.1,192.0.2.1", want: "prefer verify-full:localhost"},
		{url: "hostaddr=192.0.2.1", want: "verify-full:192.0.2.1"},
		{url: "host=db sslnegotiation=direct", want: "verify-full:db"},
		{url: "host=db sslmode=''", variable: "disable", want: "verify-full:db"},
		{url: "service=far" + services, want: "verify-full:db"},

		{url: "host=db sslmode=prefer", want: "prefer"},
		{url: "postgres://db?ssl=true", want: "require"},
		{url: "service=plain" + services, want: "disable"},
		{url: "host=db", variable: "require", want: "require"},
	} {
		t.Setenv("PGSSLMODE", c.variable)
		s, err := readSettings(c.url)
		if err != nil {
			t.Fatal(err)
		}

		var modes []string
		for _, server := range s.servers {
			modes = append(modes, modeOf(server))
		}
		if got := strings.Join(modes, " "); got != c.want {
			t.Errorf("%q with PGSSLMODE=%s: modes = %s, want %s", c.url, c.variable, got, c.want)
		}
	}
}
