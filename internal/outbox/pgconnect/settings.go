package pgconnect

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

var (
	errInvalidURL = errors.New("invalid database URL: must be like postgres://USER@HOST:5432/DATABASE?sslmode=verify-full; " +
		"check the PG* variables too")
	errUnescapedURL = errors.New("invalid database URL: write /, ?, # and @ in a password or a name as %2F, %3F, %23 and %40, " +
		"or set PGPASSWORD")
)

// settings is what the connection string, the variables and the files say at one moment.
type settings struct {
	config     *pgxpool.Config
	parameters parameters
	servers    []server
}

func readSettings(url string) (*settings, error) {
	// The rest of such a password would become a host or a database, whose names appear in errors.
	if _, rest, isURL := strings.Cut(url, "://"); isURL {
		end := strings.IndexAny(rest, "/?#@")
		if end >= 0 && strings.Contains(rest[end+1:], "@") {
			return nil, errUnescapedURL
		}
	}

	given, url := readParameters(url)
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, cmp.Or(given.check(), explainParseError(err))
	}

	// pgx takes each parameter that it does not know for a setting of the server.
	conn := config.ConnConfig
	maps.Copy(given, conn.RuntimeParams)
	if err := given.check(); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(namesIn(conn), misplacedSecret.MatchString) {
		return nil, errInvalidURL
	}
	for name := range rules {
		delete(conn.RuntimeParams, name)
	}

	conn.DefaultQueryExecMode = pgx.QueryExecModeExec // PgBouncer would lose prepared statements
	conn.RuntimeParams["client_encoding"] = "UTF8"
	conn.RuntimeParams["application_name"] = cmp.Or(conn.RuntimeParams["application_name"], given["fallback_application_name"], "oncemq-outbox")
	conn.ConnectTimeout = cmp.Or(conn.ConnectTimeout, connectTimeout)
	conn.DialFunc = newDialer(given, conn.ConnectTimeout).DialContext

	servers, err := listServers(&conn.Config, given["hostaddr"])
	if err != nil {
		return nil, err
	}
	verifyRemote(servers, given)
	if err := restrictTLS(servers, given); err != nil {
		return nil, err
	}
	return &settings{config: config, parameters: given, servers: servers}, nil
}

// parseFailures has, for a phrase in an error of pgx, the parameters that are at fault.
var parseFailures = []struct{ phrase, names string }{
	{"failed to read service", "service, or its file"},
	{"unable to add CA", "the file of sslrootcert"},
	{"sslkey", "sslcert and sslkey, or their files"},
	{"unable to load cert", "sslcert and sslkey, or their files"},
	{"sslpassword", "sslpassword"},
	{"unable to decrypt key", "sslpassword"},
	{"connect_timeout", "connect_timeout"},
	{"require_auth", "require_auth"},
	{"_protocol_version", "min_protocol_version and max_protocol_version"},
}

// explainParseError replaces an error of pgx, which quotes parts of the connection string and
// cannot always tell which of them is the password.
func explainParseError(err error) error {
	if unreadable, ok := errors.AsType[*fs.PathError](err); ok {
		return fileError(unreadable)
	}

	if invalid, ok := errors.AsType[*pgconn.ParseConfigError](err); ok {
		invalid.ConnString = ""
		for _, failure := range parseFailures {
			if strings.Contains(invalid.Error(), failure.phrase) {
				return fmt.Errorf("invalid database settings: check %s", failure.names)
			}
		}
	}
	return errInvalidURL
}

func fileError(err error) error {
	if misplacedSecret.MatchString(err.Error()) {
		return errInvalidURL
	}
	return fmt.Errorf("read a file of the database's connection settings: %w", err)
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
