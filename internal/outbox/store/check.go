package store

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/oncemq/oncemq/internal/outbox/pgconnect"
)

// serverVersionMin is PostgreSQL 14, the first that looks up a value in a long array by its hash.
const serverVersionMin = 140000

// SetupError is an error of Check that no retry can fix.
type SetupError struct{ error }

func (e SetupError) Unwrap() error { return e.error }

func setupErrorf(format string, arguments ...any) error {
	return SetupError{fmt.Errorf(format, arguments...)}
}

// Check returns a SetupError if the database rejects the login, lacks the tables in this release's
// version, or may hide rows from the user. Other errors can pass, as when the database is down.
func (s *Store) Check(ctx context.Context) error {
	var server int
	var database, comment string
	var hasOutbox, hasTopics, hasPolicies, allowsAll bool

	tx := s.begin(transactionTimeout)
	tx.add(`SELECT current_setting('server_version_num')::int, current_database(), outbox IS NOT NULL, topics IS NOT NULL,
			coalesce(obj_description(outbox, 'pg_class'), ''), coalesce(row_security_active(outbox) OR row_security_active(topics), false),
			` + policiesAllowAllSQL + `
		FROM to_regclass({outbox_text}) AS outbox, to_regclass({topics_text}) AS topics`,
	).QueryRow(scanOne(&server, &database, &hasOutbox, &hasTopics, &comment, &hasPolicies, &allowsAll))
	if err := tx.commit(ctx, "check the database"); err != nil {
		return classify(err)
	}
	s.hasPolicies.Store(hasPolicies)

	outbox, command := s.table.Outbox(), s.table.Command("schema")
	version, isOutbox := strings.CutPrefix(comment, versionPrefix)
	switch {
	case server < serverVersionMin:
		return setupErrorf("the database runs PostgreSQL %d, and the outbox needs 14 or later", server/10000)
	case !hasOutbox:
		return setupErrorf("database %q has no table %s: create it with the SQL that `%s` prints, or use --table%s",
			database, outbox, command, s.suggestTable(ctx))
	case !isOutbox:
		return setupErrorf("table %s is not an outbox, or has lost the comment that `%s` gives it", outbox, command)
	case version == "1":
		return setupErrorf("table %s has schema version 1: upgrade it with the SQL that `%s` prints", outbox, s.table.Command("schema --upgrade"))
	case comment != versionComment:
		return setupErrorf("table %s has schema version %q, and this release needs version %s",
			outbox, version, strings.TrimPrefix(versionComment, versionPrefix))
	case !hasTopics:
		return setupErrorf("database %q has no table %s, which `%s` creates together with the outbox", database, s.table.Topics(), command)
	case !allowsAll:
		return setupErrorf("row-level security may hide rows of %s or %s from this user: "+
			"give it a policy FOR ALL USING (true) and no restrictive one, or BYPASSRLS", outbox, s.table.Topics())
	}
	return nil
}

// suggestTable returns the end of a sentence that names another outbox table, if it finds one.
func (s *Store) suggestTable(ctx context.Context) string {
	tables, _ := s.db.Tables(ctx, 1)
	if len(tables) == 0 {
		return ""
	}
	return fmt.Sprintf(" for an outbox such as %q", tables[0])
}

// policiesAllowAllSQL is true if row-level security keeps no row of the two tables from the user. A
// user that cannot update the outbox, such as that of a monitor, needs only to see the rows.
const policiesAllowAllSQL = `NOT EXISTS (
	SELECT FROM (VALUES (to_regclass({outbox_text}), 'rwd'), (to_regclass({topics_text}), 'rawd')) AS tables (name, commands),
		unnest(string_to_array(commands, NULL)) AS command
	WHERE row_security_active(name) AND (command = 'r' OR has_any_column_privilege(name, 'UPDATE')) AND NOT (
		SELECT coalesce(bool_or(polpermissive AND allows) AND bool_and(polpermissive OR allows), false)
		FROM pg_policy, LATERAL (SELECT coalesce(pg_get_expr(polqual, polrelid) = 'true', command = 'a')
			AND coalesce(pg_get_expr(polwithcheck, polrelid) = 'true', true) AS allows) AS policy
		WHERE polrelid = name AND polcmd::text IN ('*', command)
			AND EXISTS (SELECT FROM unnest(polroles) AS role WHERE role = 0 OR pg_has_role(role, 'USAGE'))))`

// indexes are those of the schema, each as PostgreSQL prints the end of its definition.
var indexes = []struct{ kind, definition string }{
	{"UNIQUE INDEX", "(idempotency_key, topic)"},
	{"INDEX", "(topic, id) WHERE (outcome IS NULL)"},
	{"INDEX", "(topic, done_at) WHERE (outcome = 'sent'::text)"},
	{"INDEX", "(topic, id) WHERE (outcome <> 'sent'::text)"},
}

// CheckIndexes returns a SetupError with the statements that create the missing indexes. Their
// names do not matter.
func (s *Store) CheckIndexes(ctx context.Context) error {
	var found []string
	tx := s.begin(transactionTimeout)
	tx.add(`SET LOCAL quote_all_identifiers = off`)
	tx.add(`SELECT pg_get_indexdef(indexrelid) FROM pg_index WHERE indrelid = to_regclass({outbox_text}) AND indisvalid`).
		Query(collect(&found, pgx.RowTo[string]))
	if err := tx.commit(ctx, "check the indexes"); err != nil {
		return err
	}

	var statements []string
	for _, index := range indexes {
		matches := func(definition string) bool {
			return strings.HasPrefix(definition, "CREATE "+index.kind) && strings.HasSuffix(definition, " USING btree "+index.definition)
		}
		if !slices.ContainsFunc(found, matches) {
			statements = append(statements, fmt.Sprintf("CREATE %s CONCURRENTLY ON %s %s;", index.kind, s.table.Outbox(), index.definition))
		}
	}

	if statements != nil {
		return setupErrorf("table %s lacks an index, so the relay's queries may read all its rows: run %s", s.table.Outbox(), strings.Join(statements, " "))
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
	if invalid || unknownCA || errors.Is(err, pgconnect.ErrNoTLS) {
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
