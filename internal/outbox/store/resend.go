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
	// Since selects the rows that were done at or after that time. It is nil if nothing is missing.
	Since *time.Time
	// Force also selects rows with the outcome Unknown and all Started ones, and makes all count as
	// never sent. So they are sent even if the topic has forgotten their keys.
	Force bool
}

// ResendCount says what a Resend would do.
type ResendCount struct {
	Rows int64
	// Old counts those of Rows that were first sent longer ago than the given age.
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
		tx.add(`SELECT count(*), count(*) FILTER (WHERE first_sent_at <= statement_timestamp() - make_interval(secs => $6)),
				(SELECT deleted_until FROM {topics} WHERE `+ofDestinationSQL+` AND deleted_until >= $5::timestamptz)
			FROM {outbox} WHERE `+condition, r.From.arguments(r.Since, age.Seconds())...).QueryRow(func(row pgx.Row) error {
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

	var updated []bool
	tx.add(`UPDATE {topics}
		SET cluster_id = $6, topic_id = $7, former_topic_id = coalesce(nullif(topic_id, $7), former_topic_id),
			epoch = epoch + 1, lease_until = NULL, fault = NULL, needs_resend = false,
			missing_since = least(missing_since, CASE WHEN deleted_until >= $5::timestamptz THEN $5::timestamptz END)
		WHERE `+ofDestinationSQL+` RETURNING coalesce(deleted_until >= $5::timestamptz, false)`,
		r.From.arguments(r.Since, r.To.Cluster, r.To.Topic)...).Query(collect(&updated, pgx.RowTo[bool]))

	if err := tx.commit(ctx, "store the topic's IDs and make its rows pending"); err != nil {
		return 0, false, err
	}
	if len(updated) == 0 {
		return 0, false, ErrChanged
	}
	return rows, updated[0], nil
}

// Now returns the time of the database's clock.
func (s *Store) Now(ctx context.Context) (now time.Time, err error) {
	tx := s.begin(transactionTimeout)
	tx.add(`SELECT statement_timestamp()`).QueryRow(scanOne(&now))
	err = tx.commit(ctx, "read the database's clock")
	return now, err
}
