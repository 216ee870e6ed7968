package store

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"
)

var (
	errInvalidURL = errors.New("invalid database URL: must be like postgres://USER@HOST:5432/DATABASE?sslmode=verify-full; " +
		"check the PG* variables too")
	errUnescapedURL = errors.New("invalid database URL: write /, ?, # and @ in a password or a name as %2F, %3F, %23 and %40, " +
		"or set PGPASSWORD")
)

// parseURL parses a connection string. pgx's errors quote parts of it, and cannot always tell which
// of them is the password, so none of them is passed on.
func parseURL(url string) (*pgxpool.Config, error) {
	// The rest of such a password would become a host or a database, whose names appear in errors.
	if _, rest, isURL := strings.Cut(url, "://"); isURL {
		end := strings.IndexAny(rest, "/?#@")
		if end >= 0 && strings.Contains(rest[end+1:], "@") {
			return nil, errUnescapedURL
		}
	}

	config, err := pgxpool.ParseConfig(url)
	if unreadable, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, fmt.Errorf("read a file of the database's connection settings: %w", unreadable)
	}
	if err != nil {
		return nil, errInvalidURL
	}

	// pgx takes anything before an equals sign for a parameter, such as a URL with a misspelled scheme.
	for name := range config.ConnConfig.RuntimeParams {
		if strings.ContainsAny(name, ":/@") {
			return nil, errInvalidURL
		}
	}
	return config, nil
}
