package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// TopicStatus describes the rows of one topic that are not sent.
type TopicStatus struct {
	Topic   string `json:"topic"`
	Pending int64  `json:"pending"` // the number of rows without an outcome
	// OldestPendingMillis is the time since the first pending row was inserted, or 0 without one.
	OldestPendingMillis int64 `json:"oldest_pending_ms"`
	Conflict            int64 `json:"conflict"` // the number of rows with the outcome "conflict"
	Rejected            int64 `json:"rejected"` // the number of rows with the outcome "rejected"
	Unknown             int64 `json:"unknown"`  // the number of rows with the outcome "unknown"
	// ClusterID is the ID of the cluster that the rows were sent to. It is absent before the first
	// row.
	ClusterID string `json:"cluster_id,omitempty"`
	TopicID   string `json:"topic_id,omitempty"` // the topic's ID in that cluster
	// Relay names the relay that holds the topic's lease, if any.
	Relay string `json:"relay,omitempty"`
	// ConfirmedAt is when a relay last began a check of the topic that passed.
	ConfirmedAt *time.Time `json:"confirmed_at,omitempty"`
	// Fault says what the last relay that checked the topic or sent to it has found wrong.
	Fault string `json:"fault,omitempty"`
	// NeedsResend means that the topic is gone, has other IDs or has lost records, and waits for
	// `oncemq outbox resend`.
	NeedsResend bool `json:"needs_resend"`
	// MissingSince is present if a resend needed the rows from that time on, and some had been
	// deleted.
	MissingSince *time.Time `json:"missing_since,omitempty"`
}

// Failed returns the number of rows that need an operator.
func (t TopicStatus) Failed() int64 { return t.Conflict + t.Rejected + t.Unknown }

// statusSQL subtracts times as numbers, because an application can write infinity.
const statusSQL = `
	SELECT topic, coalesce(pending, 0),
		least(greatest((date_part('epoch', statement_timestamp()) - date_part('epoch', oldest)) * 1000, 0), 9e12)::bigint,
		coalesce(conflict, 0), coalesce(rejected, 0), coalesce(unknown, 0),
		coalesce(cluster_id, ''), coalesce(topic_id, ''),
		coalesce(CASE WHEN lease_until > statement_timestamp() THEN lease_owner END, ''),
		CASE WHEN confirmed_at <= clock_timestamp() THEN confirmed_at END,
		coalesce(fault, ''), coalesce(needs_resend, false), missing_since
	FROM {topics}
	FULL JOIN (SELECT topic, count(*) AS pending, min(created_at) AS oldest FROM {outbox} WHERE outcome IS NULL GROUP BY topic) AS p USING (topic)
	FULL JOIN (
		SELECT topic, count(*) FILTER (WHERE outcome = 'conflict') AS conflict,
			count(*) FILTER (WHERE outcome = 'rejected') AS rejected, count(*) FILTER (WHERE outcome = 'unknown') AS unknown
		FROM {outbox} WHERE outcome <> 'sent' GROUP BY topic) AS f USING (topic)
	ORDER BY cluster_id IS NULL, topic LIMIT $1`

// Status returns the status of up to limit topics, in the order of Destinations. It reads every
// pending row.
func (s *Store) Status(ctx context.Context, limit int) (topics []TopicStatus, err error) {
	err = s.report(ctx, "read the status", func(tx *transaction) {
		tx.add(statusSQL, limit).Query(collect(&topics, pgx.RowToStructByPos[TopicStatus]))
	})
	return topics, err
}

// Awaited counts the topics that were sent to or have pending rows, and whose last result is from before
// a time. A fault without a lease counts as current. leased of these topics have a relay.
func (s *Store) Awaited(ctx context.Context, since time.Time) (topics, leased int, err error) {
	tx := s.begin(transactionTimeout)
	tx.add(activeSQL+`SELECT count(*) FILTER (WHERE leased OR fault IS NULL), count(*) FILTER (WHERE leased)
		FROM {topics} FULL JOIN active USING (topic), coalesce(lease_until > statement_timestamp(), false) AS leased
		WHERE (cluster_id IS NOT NULL OR active.topic IS NOT NULL) AND (leased AND confirmed_at BETWEEN $1 AND clock_timestamp()) IS NOT TRUE`,
		since).QueryRow(scanOne(&topics, &leased))
	err = tx.commit(ctx, "read the status")
	return topics, leased, err
}

// Unserved reports whether the table has pending rows, and no relay has had a lease in it for a
// minute. It works with every schema version.
func (s *Store) Unserved(ctx context.Context) (unserved bool, err error) {
	tx := s.begin(transactionTimeout)
	tx.add(`SELECT EXISTS (SELECT FROM {outbox} WHERE outcome IS NULL)
		AND NOT EXISTS (SELECT FROM {topics} WHERE lease_until > statement_timestamp() - interval '1 minute')`).QueryRow(scanOne(&unserved))
	err = tx.commit(ctx, "look for pending rows")
	return unserved, err
}

// FailedRow is a row that needs an operator.
type FailedRow struct {
	IdempotencyKey string `json:"idempotency_key"`
	Outcome        string `json:"outcome"` // "conflict", "rejected" or "unknown"
	Detail         string `json:"detail"`  // the reason for the outcome
	// Key and Value are read only for a conflict.
	Key, Value []byte `json:"-"`
}

// FailedRows returns a topic's first rows that need an operator.
func (s *Store) FailedRows(ctx context.Context, topic string, limit int) (rows []FailedRow, err error) {
	scan := func(row pgx.CollectableRow) (f FailedRow, err error) {
		err = row.Scan(&f.IdempotencyKey, &f.Outcome, &f.Detail, &f.Key, &f.Value)
		return f, err
	}

	err = s.report(ctx, "read the failed rows", func(tx *transaction) {
		tx.add(`SELECT idempotency_key, outcome, left(coalesce(detail, ''), 1000),
				CASE WHEN outcome = 'conflict' THEN coalesce(key_bytes, textsend(key)) END,
				CASE WHEN outcome = 'conflict' THEN coalesce(value_bytes, textsend(value)) END
			FROM {outbox} WHERE topic = $1 AND outcome <> 'sent' ORDER BY id LIMIT $2`, topic, limit).Query(collect(&rows, scan))
	})
	return rows, err
}
