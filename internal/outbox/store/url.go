package store

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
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
	if unreadable, ok := errors.AsType[*fs.PathError](err); ok && !misplacedSecret.MatchString(unreadable.Path) {
		return nil, fmt.Errorf("read a file of the database's connection settings: %w", unreadable)
	}
	if err != nil || slices.ContainsFunc(namesIn(config.ConnConfig), misplacedSecret.MatchString) {
		return nil, errInvalidURL
	}
	return config, nil
}

// misplacedSecret matches a name that has swallowed a password or a whole URL, as the user does in
// "user= password=secret".
var misplacedSecret = regexp.MustCompile(`(?i)(password|pwd)\s*=|:/|:.*@`)

// namesIn returns the parts of a configuration that pgx or the server may quote in an error.
func namesIn(config *pgx.ConnConfig) []string {
	names := []string{config.Host, config.User, config.Database}
	for _, fallback := range config.Fallbacks {
		names = append(names, fallback.Host)
	}
	for name, value := range config.RuntimeParams {
		names = append(names, name+"="+value)
	}
	return names
}
