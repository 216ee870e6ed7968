//go:build integration

package pgtest

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/testutil/waittest"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantResult(t *testing.T, conn *pgx.Conn, query, want string) {
	t.Helper()
	var got string
	check(t, conn.QueryRow(t.Context(), query, pgx.QueryExecModeSimpleProtocol).Scan(&got))
	if got != want {
		t.Fatalf("%s = %q, want %q", query, got, want)
	}
}

// awaitStates waits until each process is gone, or is in one of the states that ps prints.
func awaitStates(t *testing.T, pids []int, states string) {
	t.Helper()
	for _, pid := range pids {
		await(t, fmt.Sprintf("process %d to be in one of the states %s", pid, states), func() bool {
			state, _ := exec.Command("ps", "-o", "stat=", "-p", strconv.Itoa(pid)).Output()
			return len(state) == 0 || strings.Contains(states, string(state[:1]))
		})
	}
}

// await polls a condition until it holds.
var await = waittest.Poller{Interval: 10 * time.Millisecond, Timeout: time.Minute}.Until

func TestFaultsKeepCommitsAndFailoverForgetsThem(t *testing.T) {
	t.Parallel()
	const insert = "INSERT INTO payments DEFAULT VALUES RETURNING id"
	s := New(t, Options{
		Settings: map[string]string{"wal_level": "logical"},
		Password: `a "p@ss" word`,
		CA:       testcert.NewCA(),
	})
	database, err := s.CreateDatabase(t.Context())
	check(t, err)
	url := s.URL(database)

	conn := Connect(t, url)
	wantResult(t, conn, "SHOW fsync", "on")
	wantResult(t, conn, "SHOW wal_level", "logical")
	wantResult(t, conn, "SHOW server_encoding", "UTF8")
	for refusal, wrong := range map[string]string{
		"password authentication failed": strings.Replace(url, "word", "phrase", 1),
		"no encryption":                  s.url(s.Addr, database, ""),
	} {
		if _, err := pgx.Connect(t.Context(), wrong); err == nil || !strings.Contains(err.Error(), refusal) {
			t.Errorf("connecting to %s: %v, want %q", wrong, err, refusal)
		}
	}

	_, err = conn.Exec(t.Context(), "CREATE TABLE payments (id bigint GENERATED ALWAYS AS IDENTITY)")
	check(t, err)
	wantResult(t, conn, insert, "1")
	replica, err := s.Backup(t.Context())
	check(t, err)

	check(t, s.Pause())
	awaitStates(t, []int{s.PID(), int(conn.PgConn().PID())}, "T")
	check(t, s.Resume())
	wantResult(t, conn, insert, "2")

	check(t, s.Pause())
	check(t, s.Kill())
	check(t, s.Restart(t.Context()))
	wantResult(t, Connect(t, url), "SELECT count(*) FROM payments", "2")
	if !strings.Contains(s.Log(), "automatic recovery in progress") {
		t.Error("the killed server did not recover from a crash")
	}

	check(t, s.Stop(t.Context()))
	check(t, replica.Restart(t.Context()))
	wantResult(t, Connect(t, url), insert, "2")

	// In transaction mode, the second client gets the session of the first.
	bouncer, err := s.StartBouncer(t.Context())
	check(t, err)
	wantResult(t, Connect(t, bouncer.URL(database)), "SELECT set_config('test.client', 'first', false)", "first")
	wantResult(t, Connect(t, bouncer.URL(database)), "SHOW test.client", "first")
}

func TestPausedServerEndsWithItsKilledTest(t *testing.T) {
	t.Parallel()
	const childVariable = "ONCEMQ_TEST_PAUSE_POSTGRES"
	if os.Getenv(childVariable) != "" {
		wantResult(t, Connect(t, Database(t)), "SHOW default_transaction_read_only", "off")
		s, err := shared()
		check(t, err)
		check(t, s.Pause())
		fmt.Println(s.PID(), s.box.dir)
		_, _ = io.ReadAll(os.Stdin)
		return
	}

	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), childVariable+"=1", "PGOPTIONS=-c default_transaction_read_only=on")
	_, err := child.StdinPipe()
	check(t, err)
	stdout, err := child.StdoutPipe()
	check(t, err)
	check(t, child.Start())

	var pid int
	var dir string
	output := bufio.NewReader(stdout)
	if _, err := fmt.Fscanln(output, &pid, &dir); err != nil {
		rest, _ := io.ReadAll(output)
		t.Fatalf("the child did not start a server: %v\n%s", err, rest)
	}
	pids, err := children(pid)
	if err != nil || len(pids) == 0 {
		t.Fatalf("children of the server = %v, %v, want some", pids, err)
	}

	check(t, child.Process.Kill())
	_ = child.Wait() // reports the kill

	awaitStates(t, append(pids, pid), "Z")
	await(t, "the removal of "+dir, func() bool {
		_, err := os.Stat(dir)
		return errors.Is(err, fs.ErrNotExist)
	})
}
