package pgtest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// The pool is small and is used in turn, so that a client that relies on its session fails soon.
const bouncerConfig = `[databases]
* = host=%[1]s port=%[2]s

[pgbouncer]
listen_addr = %[1]s
listen_port = %[3]s
unix_socket_dir =
auth_type = %[4]s
auth_file = users.txt
pool_mode = transaction
default_pool_size = 8
server_round_robin = 1
server_login_retry = 1
server_tls_sslmode = prefer
`

// Bouncer is a PgBouncer in transaction mode. Only User can log in, with the server's password and
// without TLS.
type Bouncer struct {
	// Addr is the HOST:PORT on which PgBouncer listens.
	Addr string

	server *Server
	box    *sandbox
}

// StartBouncer starts a PgBouncer in front of all of the server's databases. Closing the server
// closes it.
func (s *Server) StartBouncer(ctx context.Context) (*Bouncer, error) {
	addr, err := brokerproc.FreeAddr()
	if err != nil {
		return nil, err
	}
	box, err := s.newDependent()
	if err != nil {
		return nil, err
	}

	host, serverPort, _ := net.SplitHostPort(s.Addr)
	_, port, _ := net.SplitHostPort(addr)
	method := "trust"
	if s.options.Password != "" {
		method = "scram-sha-256"
	}
	password := strings.ReplaceAll(s.options.Password, `"`, `""`)
	err = errors.Join(
		box.write("pgbouncer.ini", fmt.Sprintf(bouncerConfig, host, serverPort, port, method)),
		box.write("users.txt", `"`+User+`" "`+password+"\"\n"))
	if err != nil {
		return nil, err
	}

	if err := box.serve(ctx, "process up", "pgbouncer", "pgbouncer.ini"); err != nil {
		return nil, err
	}
	return &Bouncer{Addr: addr, server: s, box: box}, nil
}

// URL returns the URL with which User connects to a database through PgBouncer.
func (b *Bouncer) URL(database string) string { return b.server.url(b.Addr, database, "") }

// Log returns the end of what PgBouncer has logged.
func (b *Bouncer) Log() string { return b.box.log.String() }

// Close kills PgBouncer and removes its files.
func (b *Bouncer) Close() error { return b.box.close() }
