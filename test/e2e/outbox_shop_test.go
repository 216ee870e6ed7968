//go:build integration

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
)

// shop is a workstation with psql, whose PG* variables name a database.
type shop struct {
	*workstation
	conn  *pgx.Conn // of the superuser
	table string    // the outbox, as SQL
}

// newShop returns a shop with an outbox on the shared server, for the cluster at bootstrap.
func newShop(t *testing.T, bootstrap string) *shop {
	t.Helper()
	s := openShop(plainWorkstation(t, bootstrap), pgtest.Database(t))
	s.createOutbox()
	return s
}

func plainWorkstation(t *testing.T, bootstrap string) *workstation {
	return &workstation{t: t, dir: t.TempDir(), env: []string{"ONCEMQ_BOOTSTRAP=" + bootstrap}}
}

func openShop(w *workstation, url string) *shop {
	w.t.Helper()
	s := &shop{workstation: w, conn: pgtest.Connect(w.t, url), table: "oncemq_outbox"}
	psql, err := pgtest.Program("psql")
	noError(w.t, err)

	config := s.conn.Config()
	s.setenv("PATH="+filepath.Dir(oncemq(w.t))+":"+filepath.Dir(psql)+":"+os.Getenv("PATH"), "PSQLRC="+os.DevNull,
		"PGHOST="+config.Host, fmt.Sprint("PGPORT=", config.Port), "PGUSER="+config.User, "PGDATABASE="+config.Database,
		"PGPASSFILE="+filepath.Join(w.dir, "pgpass"))
	return s
}

func (s *shop) setenv(assignments ...string) { s.env = append(s.env, assignments...) }

// intoPsql is the end of the pipeline in the help of `outbox schema`.
const intoPsql = " | psql --single-transaction -v ON_ERROR_STOP=1 -f -"

func (s *shop) createOutbox() {
	s.t.Helper()
	s.expect(0, "oncemq outbox schema"+intoPsql, "COMMENT")
}

// createNamedOutbox creates the outbox SCHEMA.NAME or NAME, and puts that into $TABLE.
func (s *shop) createNamedOutbox(name string) {
	s.t.Helper()
	parts := strings.Split(name, ".")
	if len(parts) == 2 {
		s.exec("CREATE SCHEMA " + pgx.Identifier(parts[:1]).Sanitize())
	}

	s.table = pgx.Identifier(parts).Sanitize()
	s.setenv("TABLE=" + name)
	s.expect(0, `oncemq outbox schema --table "$TABLE"`+intoPsql, "COMMENT")
}

// exec runs SQL in which @outbox stands for the outbox table.
func (s *shop) exec(sql string, arguments ...any) {
	s.t.Helper()
	_, err := s.conn.Exec(s.t.Context(), strings.ReplaceAll(sql, "@outbox", s.table), arguments...)
	noError(s.t, err)
}

// pay inserts a row for each name, which is its idempotency key and its value. All have one record
// key, so they keep their order.
func (s *shop) pay(topic string, names ...string) {
	s.t.Helper()
	for _, name := range names {
		s.exec(`INSERT INTO @outbox (topic, idempotency_key, key, value) VALUES ($1, $2, 'customer', $2)`, topic, name)
	}
}

// rows returns all rows as KEY=OUTCOME. A pending row is "new", or "started" if it has
// first_sent_at.
func (s *shop) rows() (list string) {
	s.t.Helper()
	const row = `idempotency_key || '=' || coalesce(outcome, CASE WHEN first_sent_at IS NULL THEN 'new' ELSE 'started' END)`
	noError(s.t, s.conn.QueryRow(s.t.Context(), `SELECT coalesce(string_agg(`+row+`, ' ' ORDER BY id), '') FROM `+s.table).Scan(&list))
	return list
}

func (s *shop) wantRows(want string) {
	s.t.Helper()
	if got := s.rows(); got != want {
		s.t.Fatalf("rows = %q, want %q", got, want)
	}
}

func (s *shop) awaitRows(want string) {
	s.t.Helper()
	eventually(s.t, func() (bool, string) {
		got := s.rows()
		return got == want, fmt.Sprintf("rows = %q, want %q", got, want)
	})
}

// wantRecords checks the values in a topic with one partition.
func (s *shop) wantRecords(topic, want string) {
	s.t.Helper()
	if got := strings.Join(strings.Fields(s.expect(0, "oncemq consume -e "+topic+" 2>/dev/null")), " "); got != want {
		s.t.Fatalf("topic %s has %q, want %q", topic, got, want)
	}
}

// awaitOutput repeats a shell line until its output matches a pattern, and returns the pattern's
// last group.
func (s *shop) awaitOutput(line, pattern string) (group string) {
	s.t.Helper()
	eventually(s.t, func() (bool, string) {
		out, _ := s.command(line).CombinedOutput()
		match := regexp.MustCompile(pattern).FindStringSubmatch(string(out))
		if match == nil {
			<-time.After(200 * time.Millisecond) // a process for each poll would slow the other tests
			return false, fmt.Sprintf("%s: want %s in:\n%s", line, pattern, out)
		}
		group = match[len(match)-1]
		return true, ""
	})
	return group
}

// relayProcess is `oncemq outbox run` with its metrics.
type relayProcess struct {
	t       *testing.T
	cmd     *exec.Cmd
	logFile string
	metrics string // HOST:PORT
}

// startRelay takes flags in the syntax of the shell. Unless the test kills or stops the relay, it
// must exit with 0 on SIGTERM at the end.
func (s *shop) startRelay(flags string) *relayProcess {
	s.t.Helper()
	log, err := os.CreateTemp(s.dir, "relay-*.log")
	noError(s.t, err)
	defer log.Close()

	r := &relayProcess{t: s.t, logFile: log.Name(), metrics: freeAddr(s.t)}
	r.cmd = exec.Command("sh", "-c", "exec oncemq outbox run --metrics-listen "+r.metrics+" "+flags)
	r.cmd.Dir = s.dir
	r.cmd.Env = s.environment()
	r.cmd.Stderr = log
	noError(s.t, r.cmd.Start())

	s.t.Cleanup(func() {
		if r.cmd.ProcessState == nil {
			r.stop()
		}
		if s.t.Failed() {
			s.t.Logf("last output of relay %d:\n%s", r.pid(), lastLines(r.log(), 20))
		}
	})
	return r
}

func (r *relayProcess) pid() int { return r.cmd.Process.Pid }

func (r *relayProcess) signal(signal syscall.Signal) {
	r.t.Helper()
	if err := r.cmd.Process.Signal(signal); err != nil {
		r.t.Errorf("relay %d: %v", r.pid(), err)
	}
}

func (r *relayProcess) stop() {
	r.t.Helper()
	r.signal(syscall.SIGCONT)
	r.signal(syscall.SIGTERM)

	hang := time.AfterFunc(waitTimeout, func() { _ = r.cmd.Process.Kill() })
	defer hang.Stop()
	if err := r.cmd.Wait(); err != nil {
		r.t.Errorf("relay %d after SIGTERM: %v", r.pid(), err)
	}
	if strings.Contains(r.log(), plantedPassword) {
		r.t.Errorf("the log of relay %d has a password", r.pid())
	}
}

// kill fails the test if the relay has exited by itself.
func (r *relayProcess) kill() {
	r.t.Helper()
	r.signal(syscall.SIGKILL)
	if err := r.cmd.Wait(); r.cmd.ProcessState.Exited() {
		r.t.Errorf("relay %d exited before it was killed: %v", r.pid(), err)
	}
}

func (r *relayProcess) log() string {
	text, err := os.ReadFile(r.logFile)
	if err != nil {
		r.t.Error(err)
	}
	return string(text)
}

func (r *relayProcess) awaitLog(text string) {
	r.t.Helper()
	eventually(r.t, func() (bool, string) { return strings.Contains(r.log(), text), "the relay has not logged " + text })
}

// awaitMetrics waits until each series has its value, and returns the scrape. The names lack the
// prefix oncemq_outbox_.
func (r *relayProcess) awaitMetrics(want map[string]float64) (scrape brokerproc.Metrics) {
	r.t.Helper()
	eventually(r.t, func() (bool, string) {
		var err error
		if scrape, err = brokerproc.ReadMetrics(r.t.Context(), r.metrics); err != nil {
			return false, err.Error()
		}

		for series, value := range want {
			if got, found := scrape["oncemq_outbox_"+series]; !found || got != value {
				return false, fmt.Sprintf("%s = %v (present: %t), want %v", series, got, found, value)
			}
		}
		return true, ""
	})
	return scrape
}
