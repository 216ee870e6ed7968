package store

import (
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/oncemq/oncemq/internal/outbox/pgconnect"
)

// openPool returns a pool that has not connected yet. No error quotes url.
func openPool(url string) (*pgxpool.Pool, error) { return pgconnect.Open(url) }
