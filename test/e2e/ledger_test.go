//go:build integration

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
)

const ledgerDir = "../../examples/ledger"

// The command of the example's README prints what the page shows, apart from the numbers, and
// leaves no file or process behind.
func TestLedgerDemo(t *testing.T) {
	t.Parallel()
	example := shellExamples(t, readPage(t, "examples/ledger/README.md"))[0]

	// Root's PostgreSQL runs as another user, who could not enter t.TempDir.
	temp, err := os.MkdirTemp("", "ledger-test-") //nolint:usetesting // see above
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(temp) }()
	if err := os.Chmod(temp, 0o711); err != nil {
		t.Fatal(err)
	}

	// The demo limits its own waits.
	demo := exec.CommandContext(t.Context(), "sh", "-c", example.script)
	demo.Dir = "../.."
	demo.Env = append(os.Environ(), "TMPDIR="+temp)
	demo.Stderr = t.Output()
	demo.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	out, err := demo.Output()

	numbers := regexp.MustCompile(` +[0-9.]+\b`)
	if err != nil || numbers.ReplaceAllString(string(out), " N") != numbers.ReplaceAllString(example.output, " N") {
		t.Errorf("error %v and output:\n%s\nbut the page shows:\n%s", err, out, example.output)
	}
	if files, err := os.ReadDir(temp); err != nil || len(files) > 0 {
		t.Errorf("files after the demo: %v, error %v", files, err)
	}

	session := exec.CommandContext(t.Context(), "pgrep", "-l", "-s", fmt.Sprint(demo.Process.Pid))
	if processes, err := session.CombinedOutput(); session.ProcessState.ExitCode() != 1 {
		t.Errorf("processes after the demo: %s, error %v", processes, err)
	}
}

// The example passes mypy, works behind PgBouncer, and handles the records and the differences that the
// demo never causes.
func TestLedgerPrograms(t *testing.T) {
	t.Parallel()
	l := newLedger(t)
	l.mustRun(`mypy --strict --cache-dir /dev/null .`)
	for _, program := range []string{"provider", "bookkeeper", "charger"} {
		l.start(program)
	}

	checkLedgerSetsBadRecordsAside(t, l)
	checkProviderNeedsKey(t, l)
	checkLedgerReportsDifferences(t, l)
	l.mustRun(`COUNT=30 RATE=1000 python shop.py`)
}

func checkLedgerSetsBadRecordsAside(t *testing.T, l *ledger) {
	// Without keys, the topic passes duplicates and conflicts on, as it does after its window.
	l.mustRun(`oncemq topic alter payments --yes --config dedup.by=none`)
	send := func(recordKey, key, value string, otherHeaders ...string) {
		args := []string{"produce", "payments", "-p", "0", "-k", recordKey}
		for _, header := range otherHeaders {
			args = append(args, "-H", header)
		}
		if key != "" {
			args = append(args, "-H", "Idempotency-Key="+key)
		}
		mustRun(t, l.broker, value+"\n", args...)
	}

	const first = `{"customer": "a", "sequence": 1, "cents": 100}`
	send("a", "first", first)
	l.await(`psql -At $PROVIDER_DB -c 'SELECT count(*) FROM charges'`, "1\n")
	send("a", "first", first)
	bad := [][]string{ // the key, the value, and other headers
		{"first", `{"customer": "a", "sequence": 1, "cents": 999}`},
		{"", first},
		{"line\nbreak", first},
		{"not-json", "\xff forty"},
		{"no-object", `[1]`},
		{"deep", strings.Repeat("[", 100_000)},
		{"incomplete", `{"customer": "a"}`},
		{"nul", `{"customer": "\u0000", "sequence": 1, "cents": 1}`},
		{"overflow", `{"customer": "a", "sequence": 1, "cents": 2147483648}`},
		{"fraction", `{"customer": "a", "sequence": 1, "cents": 1.5}`},
		{"digits", `{"customer": "a", "sequence": 1, "cents": ` + strings.Repeat("9", 5000) + `}`},
		{"surrogate", `{"customer": "\ud800", "sequence": 1, "cents": 1}`},
		{"field-name", `{"\u0000\ud800": 1}`},
		{"\xff", first},
		{"header-name", first, "\xff=x"},
		{"header-names", first, "\xff=x", "trace=1", "\xc3=x"},
	}
	for i, record := range bad { // each holds its record key, and the first that of the customer
		send(strings.Repeat("a", i+1), record[0], record[1], record[2:]...)
	}
	send("a", "second", `{"customer": "a", "sequence": 2, "cents": 20}`, "binary=\xff")

	const payments = "SELECT idempotency_key, cents FROM"
	l.await(`psql -At $LEDGER_DB -c '`+payments+` bookings ORDER BY id' -c 'TABLE balances' -c 'SELECT count(*) FROM unbooked_records'`,
		fmt.Sprintf("first|100\nsecond|20\na|120\n%d\n", len(bad)))
	l.await(`oncemq consume dlq.chargers -e -f '%t '`, strings.Repeat("dlq.chargers ", len(bad)))

	// The customer's second payment waits behind the first bad record, although all later ones have been tried.
	l.await(`psql -At $PROVIDER_DB -c '`+payments+` charges'`, "first|100\n")
	l.mustRun(`oncemq group skip chargers payments:0:2`)
	l.await(`psql -At $PROVIDER_DB -c '`+payments+` charges ORDER BY id'`, "first|100\nsecond|20\n")
}

func checkProviderNeedsKey(t *testing.T, l *ledger) {
	for range 2 {
		body := strings.NewReader(`{"customer": "b", "sequence": 1, "cents": 3}`)
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, l.providerURL+"/charges", body)
		if err != nil {
			t.Fatal(err)
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		_ = response.Body.Close()
		if response.StatusCode != http.StatusCreated {
			t.Errorf("charge without a key: status %d, want 201", response.StatusCode)
		}
	}
}

func checkLedgerReportsDifferences(t *testing.T, l *ledger) {
	l.mustRun(`
		psql $SHOP_DB -c "INSERT INTO customers VALUES ('a', 3);
			INSERT INTO payments VALUES ('first', 'a', 1, 100), ('second', 'a', 2, 20), ('lost', 'a', 3, 5)"
		psql $LEDGER_DB -c "ALTER TABLE bookings DROP CONSTRAINT booked_once"`)
	mustRun(t, l.broker, `{"customer": "a", "sequence": 1, "cents": 100}`, "produce", "payments", "-H", "idempotency-key=first")
	l.await(`psql -At $LEDGER_DB -c 'TABLE balances'`, "a|220\n")
	l.mustRun(`psql $LEDGER_DB -c 'UPDATE balances SET cents = 7'`)

	out, err := l.command("python check.py").CombinedOutput()
	if err == nil {
		t.Error("check.py exited with 0")
	}
	for _, want := range []string{
		"not booked: Payment(key='lost'",
		"not charged: Payment(key='lost'",
		"booked 2 times instead of 1: Payment(key='first'",
		"charged 2 times instead of 0: Payment(key=None",
		"booked out of order, after sequence 2: Payment(key='first'",
		"charged out of order, after sequence 1: Payment(key=None",
		"balance of a is 7 instead of 220",
		"another payment is booked under the key first",
	} {
		if !strings.Contains(string(out), want) {
			t.Errorf("check.py does not report %q:\n%s", want, out)
		}
	}
}

// ledger is the example after its setup, with one broker and no running program.
type ledger struct {
	t           *testing.T
	broker      *brokerproc.Broker
	providerURL string
	env         []string
}

func newLedger(t *testing.T) *ledger {
	psql, err := pgtest.Program("psql")
	if err != nil {
		t.Fatal(err)
	}
	providerAddr := freeAddr(t)

	venv := t.TempDir()
	postgres := pgtest.New(t, pgtest.Options{Settings: map[string]string{"synchronous_commit": "off"}})
	bouncer, err := postgres.StartBouncer(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	l := &ledger{
		t:           t,
		broker:      ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups}),
		providerURL: "http://" + providerAddr,
	}
	l.env = append(os.Environ(),
		"PATH="+strings.Join([]string{venv + "/bin", filepath.Dir(oncemq(t)), filepath.Dir(psql), os.Getenv("PATH")}, ":"),
		"PYTHONDONTWRITEBYTECODE=1",
		"SHOP_DB="+pooledDatabase(t, postgres, bouncer),
		"LEDGER_DB="+pooledDatabase(t, postgres, bouncer),
		"PROVIDER_DB="+pooledDatabase(t, postgres, bouncer),
		"PROVIDER_URL="+l.providerURL,
		"BOOTSTRAP_SERVERS="+l.broker.Addr(),
		"ONCEMQ_BOOTSTRAP="+l.broker.Addr(),
	)

	l.mustRun(fmt.Sprintf("python3 -m venv %s; %[1]s/bin/pip install -q --no-compile -r requirements-dev.txt; ./setup.sh", venv))

	// A program crashes if it writes without its settings.
	l.mustRun(`
		require() {
			psql $1 -c "ALTER TABLE $2 ADD CHECK (current_setting('synchronous_commit') = 'on'
				AND current_setting('idle_in_transaction_session_timeout') = '10s')"
		}
		require $SHOP_DB oncemq_outbox
		require $LEDGER_DB bookings
		require $LEDGER_DB unbooked_records
		require $PROVIDER_DB charges`)
	return l
}

// pooledDatabase returns the URL of a new database, in which consecutive transactions of a client get
// different sessions.
func pooledDatabase(t *testing.T, postgres *pgtest.Server, bouncer *pgtest.Bouncer) string {
	name, err := postgres.CreateDatabase(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	// PgBouncer opens a session only while all others are in a transaction.
	for range 5 {
		tx, err := pgtest.Connect(t, bouncer.URL(name)).Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = tx.Rollback(t.Context()) }()
	}
	return bouncer.URL(name)
}

func (l *ledger) command(script string) *exec.Cmd {
	cmd := exec.CommandContext(l.t.Context(), "sh", "-ec", script)
	cmd.Dir = ledgerDir
	cmd.Env = l.env
	return cmd
}

func (l *ledger) mustRun(script string) string {
	l.t.Helper()
	cmd := l.command(script)
	cmd.Stderr = l.t.Output()
	out, err := cmd.Output()
	if err != nil {
		l.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// start runs a program until the test ends. Nothing restarts it, so a crash fails the test.
func (l *ledger) start(program string) {
	cmd := l.command("exec python " + program + ".py")
	cmd.Stderr = l.t.Output()
	if err := cmd.Start(); err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = cmd.Wait() })
}

// await waits until a script prints want.
func (l *ledger) await(script, want string) {
	l.t.Helper()
	eventually(l.t, func() (bool, string) {
		got := l.mustRun(script)
		return got == want, fmt.Sprintf("%s prints %q, want %q", script, got, want)
	})
}
