package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// Resend describes a change of a topic's Destination, and the rows that must be sent again.
type Resend struct {
	From Destination
	To   IDs // may be those of From, as after an accepted loss
	// Partitions are those of the topic To, whose losses the Resend makes up for.
	Partitions []Partition
	// Since selects the rows that were done at or after that time. It is nil if nothing is missing.
	Since *time.Time
	// Force also selects rows with the outcome Unknown and all Started ones, and makes all count as
	// never sent. So they are sent even if the topic has forgotten their keys.
	Force bool
	// KeysSince is not nil if the topic may lack the keys of rows that were first sent before it.
	// Without Force, the selected ones and those that are Started get the outcome Unknown.
	KeysSince *time.Time
}

// ResendCount says what a Resend would do.
type ResendCount struct {
	Rows int64
	// Old counts those of Rows that were first sent longer ago than the given age, or before
	// Resend.KeysSince.
	Old int64
	// DeletedUntil is not nil if rows up to that time were selected too, but have been deleted.
	DeletedUntil *time.Time
}

// These select the rows of a Resend, given the topic as $1 and Since as $5. Each has its own index.
const (
	sentSinceSQL    = `topic = $1 AND outcome = 'sent' AND done_at >= $5::timestamptz`
	unknownSinceSQL = `topic = $1 AND outcome = 'unknown' AND done_at >= $5::timestamptz`
	startedSQL      = `topic = $1 AND outcome IS NULL AND first_sent_at IS NOT NULL AND $5::timestamptz IS NOT NULL`
)

func (r Resend) conditions() []string {
	if r.Force {
		return []string{startedSQL, sentSinceSQL, unknownSinceSQL}
	}
	return []string{sentSinceSQL}
}

// CountResend changes nothing.
func (s *Store) CountResend(ctx context.Context, r Resend, age time.Duration) (count ResendCount, err error) {
	tx := s.begin(resendTimeout)
	for _, condition := range r.conditions() {
		tx.add(`SELECT count(*), count(*) FILTER (WHERE first_sent_at <= statement_timestamp() - make_interval(secs => $6) OR first_sent_at < $7),
				(SELECT deleted_until FROM {topics} WHERE `+ofDestinationSQL+` AND deleted_until >= $5::timestamptz)
			FROM {outbox} WHERE `+condition, r.From.arguments(r.Since, age.Seconds(), r.KeysSince)...).QueryRow(func(row pgx.Row) error {
			var rows, old int64
			err := row.Scan(&rows, &old, &count.DeletedUntil)
			count.Rows += rows
			count.Old += old
			return err
		})
	}
	err = tx.commit(ctx, "count the rows to resend")
	return count, err
}

// Resend makes the selected rows pending and stores the new Destination, in one transaction. It
// returns the number of those rows, and whether some of them had been deleted, which Status then
// reports. The error is ErrChanged if the Destination is no longer r.From.
func (s *Store) Resend(ctx context.Context, r Resend) (rows int64, incomplete bool, err error) {
	const unchanged = `EXISTS (SELECT FROM {topics} WHERE ` + ofDestinationSQL + `)`
	tx := s.begin(resendTimeout)

	// The lock waits for marks in progress, which the following statements then see, and rejects
	// later ones.
	tx.add(`SELECT FROM {topics} WHERE topic = $1 FOR UPDATE`, r.From.Topic)

	for _, condition := range r.conditions() {
		tx.addCounted(&rows, `UPDATE {outbox}
			SET outcome = NULL, detail = NULL, done_at = NULL, first_sent_at = CASE WHEN NOT $6 THEN first_sent_at END
			WHERE `+unchanged+` AND `+condition, r.From.arguments(r.Since, r.Force)...)
	}

	if r.KeysSince != nil && !r.Force {
		tx.add(`UPDATE {outbox} SET outcome = 'unknown', done_at = statement_timestamp(),
				detail = 'the record may be stored, and the topic lacks the idempotency keys of some records'
			WHERE `+unchanged+` AND topic = $1 AND outcome IS NULL AND first_sent_at < $5`, r.From.arguments(r.KeysSince)...)
	}

	var updated []bool
	tx.add(`UPDATE {topics}
		SET cluster_id = $6, topic_id = $7, former_topic_id = coalesce(nullif(topic_id, $7), former_topic_id),
			epoch = epoch + 1, lease_until = NULL, fault = NULL, needs_resend = false,
			confirmed_at = statement_timestamp(), partitions = $8, last_records = NULL,
			missing_since = least(missing_since, CASE WHEN deleted_until >= $5::timestamptz THEN $5::timestamptz END)
		WHERE `+ofDestinationSQL+` RETURNING coalesce(deleted_until >= $5::timestamptz, false)`,
		r.From.arguments(r.Since, r.To.Cluster, r.To.Topic, jsonText(r.Partitions))...).Query(collect(&updated, pgx.RowTo[bool]))

	if err := tx.commit(ctx, "store the topic's IDs and make its rows pending"); err != nil {
		return 0, false, err
	}
	if len(updated) == 0 {
		return 0, false, ErrChanged
	}
	return rows, updated[0], nil
}

// SentBefore returns the idempotency keys of up to limit rows that were the last to be sent
// before a time. It leaves out those that were first sent longer ago than age.
func (s *Store) SentBefore(ctx context.Context, topic string, before time.Time, age time.Duration, limit int) (keys []string, err error) {
	tx := s.begin(transactionTimeout)
	tx.add(`SELECT idempotency_key FROM (
			SELECT idempotency_key, first_sent_at FROM {outbox}
			WHERE topic = $1 AND outcome = 'sent' AND done_at < $2
			ORDER BY done_at DESC LIMIT $4) AS last
		WHERE first_sent_at > statement_timestamp() - make_interval(secs => $3)`,
		topic, before, age.Seconds(), limit).Query(collect(&keys, pgx.RowTo[string]))
	err = tx.commit(ctx, "read the last sent rows")
	return keys, err
}

// Backdate gives rows that are not Started the earliest first_sent_at that they can have had in
// commits that the database has lost. It leaves a row alone if that time is more recent than age, and
// returns the number of the others.
func (s *Store) Backdate(ctx context.Context, state State, age time.Duration) (rows int64, err error) {
	const earliest = `greatest(created_at, $5::timestamptz)`

	tx := s.begin(resendTimeout)
	tx.addCounted(&rows, `UPDATE {outbox} SET first_sent_at = `+earliest+`
		WHERE EXISTS (SELECT FROM {topics} WHERE `+ofDestinationSQL+` AND confirmed_at IS NOT DISTINCT FROM $5::timestamptz)
			AND topic = $1 AND outcome IS NULL AND first_sent_at IS NULL AND `+earliest+` < statement_timestamp() - make_interval(secs => $6)`,
		state.arguments(state.ConfirmedAt, age.Seconds())...)
	err = tx.commit(ctx, "set first_sent_at of the rows that may have been sent")
	return rows, err
}

// Now returns the time of the database's clock.
func (db *Database) Now(ctx context.Context) (now time.Time, err error) {
	tx := db.begin(transactionTimeout)
	tx.batch.Queue(`SELECT statement_timestamp()`).QueryRow(scanOne(&now))
	err = tx.commit(ctx, "read the database's clock")
	return now, err
}
