//go:build integration

package pgconnect

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, url string) *pgxpool.Pool {
	t.Helper()
	pool, err := Open(url)
	noError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

// ask returns the value of an SQL expression, or the error as a user would see it.
func ask(t *testing.T, pool *pgxpool.Pool, expression string) (value string) {
	if err := pool.QueryRow(t.Context(), "SELECT ("+expression+")::text").Scan(&value); err != nil {
		return "error: " + Explain(err).Error()
	}
	return value
}

// expect checks that a new connection of the pool gives an answer that contains want.
func expect(t *testing.T, pool *pgxpool.Pool, expression, want string) {
	t.Helper()
	pool.Reset()
	got := ask(t, pool, expression)
	if !strings.Contains(got, want) || strings.HasPrefix(got, "error: ") {
		t.Errorf("%s: %s = %q, want %q", pool.Config().ConnString(), expression, got, want)
	}
}

// expectError checks that a new connection of the pool fails with an error that contains want.
func expectError(t *testing.T, pool *pgxpool.Pool, want string) {
	t.Helper()
	pool.Reset()
	if got := ask(t, pool, "1"); !strings.HasPrefix(got, "error: ") || !strings.Contains(got, want) || strings.Contains(got, "SECRET") {
		t.Errorf("%s: got %q, want an error with %q and without a password", pool.Config().ConnString(), got, want)
	}
}

func portOf(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port
}

func urlOf(query string, addrs ...string) string {
	return "postgres://postgres@" + strings.Join(addrs, ",") + "/postgres?" + query
}

const serverPort = "inet_server_port()"

func TestWritableServerIsPreferred(t *testing.T) {
	primary := pgtest.New(t, pgtest.Options{CA: testcert.NewCA()})
	_, err := pgtest.Connect(t, primary.URL("postgres")).Exec(t.Context(),
		"CREATE ROLE monitor LOGIN; ALTER ROLE monitor SET default_transaction_read_only = on")
	noError(t, err)
	first, err := primary.StartStandby(t.Context())
	noError(t, err)
	second, err := primary.StartStandby(t.Context())
	noError(t, err)

	var bouncers []string
	for _, server := range []*pgtest.Server{first, primary, second} {
		bouncer, err := server.StartBouncer(t.Context())
		noError(t, err)
		bouncers = append(bouncers, bouncer.Addr)
	}
	expect(t, open(t, urlOf("", bouncers...)), serverPort, portOf(primary.Addr))
	expect(t, open(t, urlOf("", bouncers[0])), serverPort, portOf(first.Addr))

	all := []string{first.Addr, primary.Addr, second.Addr}
	services := testcert.WriteFile(t.TempDir(), "services", []byte("[any]\ntarget_session_attrs=any"))
	for query, want := range map[string]*pgtest.Server{
		"":                                    primary,
		"user=monitor":                        primary,
		"load_balance_hosts=random":           primary,
		"target_session_attrs=any":            first,
		"target_session_attrs=standby":        first,
		"target_session_attrs=prefer-standby": first,
		"target_session_attrs=read-only":      first,
		"target_session_attrs=primary":        primary,
		"target_session_attrs=read-write":     primary,
		"service=any&servicefile=" + services: first,
	} {
		expect(t, open(t, urlOf(query, all...)), serverPort, portOf(want.Addr))
	}
	t.Run("variable", func(t *testing.T) {
		t.Setenv("PGTARGETSESSIONATTRS", "any")
		expect(t, open(t, urlOf("", all...)), serverPort, portOf(first.Addr))
	})
	expect(t, open(t, urlOf("", first.Addr)), serverPort, portOf(first.Addr))
	expectError(t, open(t, urlOf("target_session_attrs=read-write", first.Addr)), "does not match target_session_attrs")
	expectError(t, open(t, urlOf("target_session_attrs=primary", first.Addr, second.Addr)), "does not match target_session_attrs")
	expect(t, open(t, urlOf("target_session_attrs=prefer-standby", primary.Addr)), serverPort, portOf(primary.Addr))
	expectError(t, open(t, urlOf("user=nobody", all...)), `role "nobody" does not exist`)
	expectError(t, open(t, urlOf("password=SECRET&SECRET=SECRET", all...)), "does not know a parameter")

	balanced := open(t, urlOf("load_balance_hosts=random", first.Addr, second.Addr))
	awaitServer(t, balanced, first, balanced.Reset)
	awaitServer(t, balanced, second, balanced.Reset)

	// While there is no primary, the pool reads from a replica. It must leave that one by itself,
	// since no write fails.
	pool := open(t, urlOf("", all...))
	expect(t, pool, serverPort, portOf(primary.Addr))
	noError(t, primary.Kill())
	awaitServer(t, pool, first, func() {})
	_, err = pgtest.Connect(t, second.URL("postgres")).Exec(t.Context(), "SELECT pg_promote()")
	noError(t, err)
	awaitServer(t, pool, second, func() {})

	// The first PgBouncer accepts the login, and then waits for its dead server.
	awaitServer(t, open(t, urlOf("connect_timeout=1", bouncers[1], bouncers[0], bouncers[2])), second, func() {})

	noError(t, first.Kill())
	noError(t, second.Kill())
	for _, addr := range all {
		expectError(t, pool, addr)
	}
}

// awaitServer waits until the pool reaches a server, and calls prepare before each attempt.
func awaitServer(t *testing.T, pool *pgxpool.Pool, want *pgtest.Server, prepare func()) {
	t.Helper()
	timeout := time.After(30 * time.Second)
	for {
		prepare()
		got := ask(t, pool, serverPort)
		if got == portOf(want.Addr) {
			return
		}

		select {
		case <-timeout:
			t.Fatalf("port of the server = %s, want that of %s", got, want.Addr)
		case <-time.After(20 * time.Millisecond):
		}
	}
}
