package store

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5/pgconn"
)

// IsUnreadable reports whether a query has failed because of a value that the database cannot
// return. An SQL_ASCII database stores any bytes, and other encodings have some without a character
// in UTF-8.
func IsUnreadable(err error) bool {
	const invalidByteSequence, untranslatableCharacter, programLimitExceeded = "22021", "22P05", "54000"

	rejected, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (rejected.Code == invalidByteSequence || rejected.Code == untranslatableCharacter || rejected.Code == programLimitExceeded)
}

// RejectUnreadable gives the outcome Rejected to all pending rows that cause IsUnreadable, unless they
// are locked. It returns the highest ID of a topic's rows that it has examined.
//
// The error of a query does not say which row has caused it, and only a block can catch it for each.
func (s *Store) RejectUnreadable(ctx context.Context, topic string) (examined RowID, err error) {
	tx := s.begin(resendTimeout)
	tx.add(`SELECT coalesce(max(id), 0) FROM {outbox} WHERE topic = $1 AND outcome IS NULL`, topic).QueryRow(scanOne((*int64)(&examined)))
	tx.add(`DO {quote}
		DECLARE
			pending record;
		BEGIN
			FOR pending IN SELECT ctid, topic, idempotency_key, key, value, headers FROM {outbox} WHERE outcome IS NULL LOOP
				BEGIN
					PERFORM convert_to(pending.topic, 'UTF8'), convert_to(pending.idempotency_key, 'UTF8'),
						convert_to(pending.key, 'UTF8'), convert_to(pending.value, 'UTF8'), convert_to(pending.headers::text, 'UTF8');
				EXCEPTION WHEN character_not_in_repertoire OR untranslatable_character OR program_limit_exceeded THEN
					UPDATE {outbox} SET outcome = 'rejected', done_at = statement_timestamp(),
						detail = format('the row with the id %s cannot be read as UTF-8: %s', id, SQLERRM)
					WHERE ctid = (SELECT ctid FROM {outbox} WHERE ctid = pending.ctid AND outcome IS NULL FOR NO KEY UPDATE SKIP LOCKED);
				END;
			END LOOP;
		END {quote}`)
	err = tx.commit(ctx, "reject the rows that cannot be read")
	return examined, err
}

// report commits the statements that add appends, which change nothing. If they meet an unreadable
// value, it repeats them with all text in the database's own encoding, which may be invalid UTF-8.
func (s *Store) report(ctx context.Context, what string, add func(*transaction)) error {
	tx := s.begin(transactionTimeout)
	add(tx)
	if err := tx.commit(ctx, what); !IsUnreadable(err) {
		return err
	}

	tx = s.begin(transactionTimeout)
	tx.add(`SELECT set_config('client_encoding', current_setting('server_encoding'), true)`)
	add(tx)
	return tx.commit(ctx, what)
}
