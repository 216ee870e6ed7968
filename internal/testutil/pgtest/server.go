// Package pgtest runs PostgreSQL and PgBouncer on loopback, for tests and for the programs under
// test/. `test/install-tools postgres` installs them.
//
// A test that only needs a database calls Database. One that injects faults calls New:
//
//	primary := pgtest.New(t, pgtest.Options{})
//	url := primary.Database(t)
//	replica, err := primary.Backup(ctx)
//	// The failover will forget what is committed here.
//	err = primary.Kill()
//	err = replica.Restart(ctx)
//
// The servers and their files go away when this process ends, however it ends. The first Start
// removes all PG* variables from the environment, so that the user's settings reach neither the
// clients in this process nor those in its children. A test sets its own variables afterwards.
package pgtest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// User is the superuser, as which the URLs log in.
const User = "postgres"

// Options configure a server. The zero value gives a durable server without passwords or TLS.
type Options struct {
	// Settings add to or replace those of postgresql.conf, such as wal_level=logical.
	Settings map[string]string
	// Password is the password of User. If it is set, every role must log in with SCRAM.
	Password string
	// CA issues the server's certificate. If it is set, the server accepts only TLS.
	CA *testcert.CA
	// Hosts are the names and addresses in that certificate, by default those of loopback.
	Hosts []string
}

// Server is a PostgreSQL server with a data directory of its own. Any goroutine may connect to it
// or create databases, but only one at a time may start, stop or pause it.
type Server struct {
	// Addr is the HOST:PORT on which the server listens, also after a restart.
	Addr string

	options Options
	box     *sandbox
	// dependents are the backups and poolers, which Close closes too.
	dependents []*sandbox
}

var clearEnvironment = sync.OnceFunc(func() {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "PG") {
			_ = os.Unsetenv(name) // fails only for an invalid name
		}
	}
})

// Start creates a server and waits until it accepts connections. The context limits only that wait.
func Start(ctx context.Context, options Options) (*Server, error) {
	clearEnvironment()

	addr, err := brokerproc.FreeAddr()
	if err != nil {
		return nil, err
	}
	box, err := newSandbox()
	if err != nil {
		return nil, err
	}

	s := &Server{Addr: addr, options: options, box: box}
	if err := s.initialize(ctx); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	if err := s.Restart(ctx); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// initialize creates the data directory. The files of the configuration are inside it, so that a
// backup has them too.
func (s *Server) initialize(ctx context.Context) error {
	args := []string{"--pgdata=data", "--username=" + User, "--encoding=UTF8", "--locale=C", "--auth=trust", "--no-sync"}
	method := "trust"
	if s.options.Password != "" {
		if err := s.box.write("password", s.options.Password); err != nil {
			return err
		}
		args = append(args, "--pwfile=password")
		method = "scram-sha-256"
	}

	if err := s.box.run(ctx, "initdb", args...); err != nil {
		return err
	}

	transport := "host"
	if ca := s.options.CA; ca != nil {
		pair := ca.Server(s.options.Hosts...)
		err := errors.Join(
			s.box.write("data/ca.crt", string(ca.PEM)),
			s.box.write("data/server.crt", string(pair.CertPEM)),
			s.box.write("data/server.key", string(pair.KeyPEM)))
		if err != nil {
			return err
		}
		transport = "hostssl"
	}

	const rules = "%[1]s all all 127.0.0.1/32 %[2]s\n%[1]s replication all 127.0.0.1/32 %[2]s\n"
	return s.box.write("data/pg_hba.conf", fmt.Sprintf(rules, transport, method))
}

// Restart starts a server that was killed or stopped, or a backup, and waits until it has recovered
// and accepts connections.
func (s *Server) Restart(ctx context.Context) error {
	if s.box.running() {
		return errors.New("start postgres: it is already running")
	}

	// Another process may have the ID in the lock file of a killed server by now.
	if err := os.RemoveAll(s.box.path("data/postmaster.pid")); err != nil {
		return err
	}

	args := []string{"-D", "data"}
	for name, value := range s.settings() {
		args = append(args, "-c", name+"="+value)
	}
	if err := s.box.serve(ctx, "database system is ready to accept connections", "postgres", args...); err != nil {
		return err
	}
	return s.releaseSegment()
}

func (s *Server) settings() map[string]string {
	host, port, _ := net.SplitHostPort(s.Addr)
	settings := map[string]string{
		"listen_addresses":        host,
		"port":                    port,
		"unix_socket_directories": "",
		"max_connections":         "300",
		"ssl":                     strconv.FormatBool(s.options.CA != nil),
		// The default would leave files in /dev/shm after a kill.
		"dynamic_shared_memory_type": "mmap",
	}
	maps.Copy(settings, s.options.Settings)
	return settings
}

// releaseSegment makes the kernel free the server's System V segment when its last process exits.
// Otherwise each kill could leak one, and a machine has few. The segment only keeps a second server
// out of the data directory, as Restart does too.
func (s *Server) releaseSegment() error {
	const segmentLine = 6

	lock, err := os.ReadFile(s.box.path("data/postmaster.pid"))
	if err != nil {
		return err
	}

	var key, id int
	lines := strings.Split(string(lock), "\n")
	if _, err := fmt.Sscan(lines[min(segmentLine, len(lines)-1)], &key, &id); err != nil {
		return fmt.Errorf("find the shared memory segment in postmaster.pid %q: %w", lock, err)
	}

	if _, err := unix.SysvShmCtl(id, unix.IPC_RMID, nil); err != nil {
		return fmt.Errorf("release the shared memory segment: %w", err)
	}
	return nil
}

// URL returns the URL with which User connects to a database, with the password and the CA if the
// server has them. The database "postgres" always exists.
func (s *Server) URL(database string) string {
	return s.url(s.Addr, database, s.CAFile())
}

func (s *Server) url(addr, database, caFile string) string {
	u := url.URL{Scheme: "postgres", User: url.User(User), Host: addr, Path: "/" + database, RawQuery: "sslmode=disable"}
	if s.options.Password != "" {
		u.User = url.UserPassword(User, s.options.Password)
	}
	if caFile != "" {
		u.RawQuery = "sslmode=verify-full&sslrootcert=" + url.QueryEscape(caFile)
	}
	return u.String()
}

// CAFile returns the path of the certificate of Options.CA, or "" without TLS.
func (s *Server) CAFile() string {
	if s.options.CA == nil {
		return ""
	}
	return s.box.path("data/ca.crt")
}

var databases atomic.Int64

// CreateDatabase creates an empty database and returns its name.
func (s *Server) CreateDatabase(ctx context.Context) (string, error) {
	conn, err := pgx.Connect(ctx, s.URL("postgres"))
	if err != nil {
		return "", err
	}
	defer conn.Close(ctx)

	name := fmt.Sprint("test", databases.Add(1))
	if _, err := conn.Exec(ctx, "CREATE DATABASE "+name); err != nil {
		return "", fmt.Errorf("create database %s: %w", name, err)
	}
	return name, nil
}

// Backup returns a stopped copy of the running server, with the same address. Once s is killed or
// stopped, the copy's Restart takes over like an asynchronous replica that lagged: it lacks the
// later commits, and hands out their identity values again. Closing s closes the copy.
func (s *Server) Backup(ctx context.Context) (*Server, error) {
	box, err := s.newDependent()
	if err != nil {
		return nil, err
	}

	err = box.run(ctx, "pg_basebackup", "--pgdata=data", "--checkpoint=fast", "--no-sync", "--no-password",
		"--dbname="+s.URL("postgres"))
	if err != nil {
		return nil, err
	}
	return &Server{Addr: s.Addr, options: s.options, box: box}, nil
}

func (s *Server) newDependent() (*sandbox, error) {
	box, err := newSandbox()
	if err == nil {
		s.dependents = append(s.dependents, box)
	}
	return box, err
}

// Kill sends SIGKILL to all of the server's processes, even paused ones, and waits until they have
// exited.
func (s *Server) Kill() error { return s.box.kill() }

// Pause stops all of the server's processes. Connections stay open and get no response.
func (s *Server) Pause() error { return s.box.signalAll(syscall.SIGSTOP) }

// Resume ends a pause.
func (s *Server) Resume() error { return s.box.signalAll(syscall.SIGCONT) }

// Stop shuts the server down as a service manager does: it disconnects the clients and writes a
// checkpoint. The server must not be paused.
func (s *Server) Stop(ctx context.Context) error { return s.box.stop(ctx, syscall.SIGINT) }

// PID returns the ID of the running server's first process, whose children are the others.
func (s *Server) PID() int { return s.box.process.pid }

// Log returns the end of what the server has logged, across restarts.
func (s *Server) Log() string { return s.box.log.String() }

// Close kills the server, its backups and its poolers, and removes their files.
func (s *Server) Close() error {
	err := s.box.close()
	for _, box := range s.dependents {
		err = errors.Join(err, box.close())
	}
	return err
}
