package store

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

// serverVersionMin is PostgreSQL 14, the first that looks up a value in a long array by its hash.
const serverVersionMin = 140000

// SetupError is an error of Check that no retry can fix.
type SetupError struct{ error }

func (e SetupError) Unwrap() error { return e.error }

func setupErrorf(format string, arguments ...any) error {
	return SetupError{fmt.Errorf(format, arguments...)}
}

// Check returns a SetupError if the database rejects the login, or lacks the tables in this
// release's version. Other errors can pass, as when the database is down.
func (s *Store) Check(ctx context.Context) error {
	var server int
	var database, comment string
	var hasOutbox, hasTopics bool

	tx := s.begin(transactionTimeout)
	tx.add(`SELECT current_setting('server_version_num')::int, current_database(),
		to_regclass($1) IS NOT NULL, to_regclass($2) IS NOT NULL, coalesce(obj_description(to_regclass($1), 'pg_class'), '')`,
		s.table.Outbox(), s.table.Topics()).QueryRow(scanOne(&server, &database, &hasOutbox, &hasTopics, &comment))
	if err := tx.commit(ctx, "check the database"); err != nil {
		return classify(err)
	}

	command := "oncemq outbox schema"
	if s.table.String() != DefaultTable {
		command += " --table " + textfile.ShellWord(s.table.String())
	}

	version, isOutbox := strings.CutPrefix(comment, versionPrefix)
	switch {
	case server < serverVersionMin:
		return setupErrorf("the database runs PostgreSQL %d, and the outbox needs 14 or later", server/10000)
	case !hasOutbox:
		return setupErrorf("database %q has no table %s: create it with the SQL that `%s` prints, or use --table", database, s.table.Outbox(), command)
	case !isOutbox:
		return setupErrorf("table %s is not an outbox, or has lost the comment that `%s` gives it", s.table.Outbox(), command)
	case comment != versionComment:
		return setupErrorf("table %s has schema version %q, and this release needs version %s",
			s.table.Outbox(), version, strings.TrimPrefix(versionComment, versionPrefix))
	case !hasTopics:
		return setupErrorf("database %q has no table %s, which `%s` creates together with the outbox", database, s.table.Topics(), command)
	}
	return nil
}

// CheckRights returns a SetupError if the user lacks a right that a relay needs. Otherwise a
// missing DELETE would show only when the first rows are old enough.
func (s *Store) CheckRights(ctx context.Context) error {
	tx := s.begin(transactionTimeout)
	tx.add(`UPDATE {outbox} SET (first_sent_at, outcome, detail, done_at) = (NULL, NULL, NULL, NULL) WHERE false`)
	tx.add(`DELETE FROM {outbox} WHERE false AND topic = ''`)
	tx.add(`INSERT INTO {topics} SELECT * FROM {topics} WHERE false`)
	tx.add(`UPDATE {topics} SET epoch = 0 WHERE false`)
	tx.add(`DELETE FROM {topics} WHERE false`)

	err := classify(tx.commit(ctx, "check the user's rights"))
	if _, ok := errors.AsType[SetupError](err); ok {
		return setupErrorf("%w; the relay needs SELECT, UPDATE and DELETE on %s, and those and INSERT on %s", err, s.table.Outbox(), s.table.Topics())
	}
	return err
}

// classify makes err a SetupError if the settings do not fit the database.
func classify(err error) error {
	if rejected, ok := errors.AsType[*pgconn.PgError](err); ok {
		// The classes are a failed login, an unknown database, and a missing object or right.
		switch class := rejected.Code[:min(2, len(rejected.Code))]; {
		case class == "28", class == "3D", class == "42", isPgBouncerRejection(rejected):
			return SetupError{err}
		}
	}

	// With sslmode=verify-ca, pgx verifies the certificate itself.
	_, invalid := errors.AsType[*tls.CertificateVerificationError](err)
	_, unknownCA := errors.AsType[x509.UnknownAuthorityError](err)
	if invalid || unknownCA {
		return SetupError{err}
	}
	return err
}

// isPgBouncerRejection reports whether PgBouncer has rejected a login. It has one code for all
// errors.
func isPgBouncerRejection(err *pgconn.PgError) bool {
	const protocolViolation = "08P01"
	return err.Code == protocolViolation && (strings.Contains(err.Message, "authentication failed") || strings.HasPrefix(err.Message, "no such "))
}
