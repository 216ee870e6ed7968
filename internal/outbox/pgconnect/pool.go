// Package pgconnect connects to PostgreSQL with the settings that psql would use.
//
// pgx parses the connection string and speaks the protocol. This package adds the parameters of
// libpq that pgx lacks or rejects them by name, reads all settings again for each connection, and
// prefers a writable server. Unlike libpq, it verifies a server beyond loopback by default.
//
// pgx's Connect2 reads its settings again too, but rejects revocation lists and the tuning of
// keepalives, and server settings such as search_path in a URL.
//
// No error quotes a password. In a malformed string, any name or value may be a part of one, so
// errors about parameters use only the names in this package's tables.
package pgconnect

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	connectionsMax = 8
	connectTimeout = 10 * time.Second

	// secondChoiceLifetime is how long a pool stays on a server before it looks again for a better
	// one.
	secondChoiceLifetime = 2 * time.Second
)

// Open returns a pool that has not connected yet, and that the caller must close. url is a
// connection string, which the PG* variables complete. Open fails if the settings are invalid now.
// If they become so later, as while a file is being replaced, only new connections fail.
func Open(url string) (*pgxpool.Pool, error) {
	first, err := readSettings(url)
	if err != nil {
		return nil, err
	}

	c := &connector{url: url}
	first.config.MaxConns = connectionsMax
	first.config.BeforeConnect = c.configure

	// An idle connection would be opened in the background, before c.pool is set.
	first.config.MinConns = 0
	first.config.MinIdleConns = 0

	c.pool, err = pgxpool.NewWithConfig(context.Background(), first.config)
	return c.pool, err
}

// connector configures the connections of one pool.
type connector struct {
	url          string
	pool         *pgxpool.Pool
	resetPlanned atomic.Bool
}

// configure replaces config with that of the next connection.
func (c *connector) configure(ctx context.Context, config *pgx.ConnConfig) error {
	s, err := readSettings(c.url)
	if err != nil {
		return err
	}
	*config = *s.config.ConnConfig

	servers := resolve(ctx, config.LookupFunc, s.servers)
	if s.parameters["load_balance_hosts"] == "random" {
		shuffle(servers)
	}

	target := s.parameters["target_session_attrs"]
	if target == "any" || target == "" && len(servers) == 1 {
		direct(&config.Config, servers...)
		return nil
	}

	config.ValidateConnect = nil // choose takes its place
	chosen, ideal, err := choose(ctx, &config.Config, servers, target)
	if err != nil {
		return err
	}
	if !ideal {
		c.planReset()
	}
	direct(&config.Config, chosen)
	return nil
}

// planReset makes the pool replace its connections soon. A client that only reads would otherwise
// stay on a replica, and never see the rows of a new primary.
func (c *connector) planReset() {
	if c.resetPlanned.Swap(true) {
		return
	}
	time.AfterFunc(secondChoiceLifetime, func() {
		c.resetPlanned.Store(false)
		c.pool.Reset()
	})
}
