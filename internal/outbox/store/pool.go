package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	connectionsMax = 8
	connectTimeout = 10 * time.Second
)

// openPool returns a pool that has not connected yet. No error quotes url.
func openPool(url string) (*pgxpool.Pool, error) {
	config, err := parseURL(url)
	if err != nil {
		return nil, err
	}

	config.MaxConns = connectionsMax
	conn := config.ConnConfig
	conn.DefaultQueryExecMode = pgx.QueryExecModeExec // PgBouncer would lose prepared statements
	conn.RuntimeParams["client_encoding"] = "UTF8"
	if conn.RuntimeParams["application_name"] == "" {
		conn.RuntimeParams["application_name"] = "oncemq-outbox"
	}
	if conn.ConnectTimeout == 0 {
		conn.ConnectTimeout = connectTimeout
	}
	return pgxpool.NewWithConfig(context.Background(), config)
}
