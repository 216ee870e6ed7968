package store

import (
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

// Outcome says what has become of a row.
type Outcome string

// The outcomes. A pending row has none, and all but Sent need an operator.
const (
	Pending  Outcome = ""
	Sent     Outcome = "sent"     // the topic has the record
	Conflict Outcome = "conflict" // the topic has the idempotency key with another payload
	Rejected Outcome = "rejected" // the topic does not accept the record
	Unknown  Outcome = "unknown"  // the record may be stored, and the topic may have forgotten its key
)

// RowID gives the order of the rows. A failover of the database can give it to another row.
type RowID int64

// Row is a pending row.
type Row struct {
	ID             RowID
	IdempotencyKey string
	// Key and Value are nil for NULL. Headers is nil or a JSON object.
	Key, Value, Headers []byte
	// Bytes is the size of the four fields above.
	Bytes int64
	// Omitted means that Key, Value and Headers were not read, because the row exceeds a limit of
	// the Selection.
	Omitted bool
	// Started means that the row may have been sent before, and Age is the time since the first
	// attempt.
	Started bool
	Age     time.Duration
	// MayBeLocked means that a transaction has locked or changed the row, and may still be open.
	MayBeLocked bool
}

// Result is the outcome of a row.
type Result struct {
	Outcome Outcome
	Detail  string // the reason for an outcome other than Sent; it must not contain NUL
}

// ErrChanged means that another relay or an operator has changed the rows or their Destination, or
// that the database has lost commits. Some of the rows may have been updated.
var ErrChanged = errors.New("the rows have changed since they were read")

// activeSQL begins a query with the table active, which has the topics with pending rows and a NULL.
const activeSQL = `WITH RECURSIVE active (topic) AS (
	(SELECT topic FROM {outbox} WHERE outcome IS NULL ORDER BY topic LIMIT 1)
	UNION ALL
	SELECT (SELECT topic FROM {outbox} WHERE outcome IS NULL AND topic > active.topic ORDER BY topic LIMIT 1)
	FROM active WHERE topic IS NOT NULL) `

// ActiveTopics returns up to limit topics that have pending rows. It reads one index entry for
// each.
func (s *Store) ActiveTopics(ctx context.Context, limit int) ([]string, error) {
	return s.activeTopics(ctx, limit, `topic IS NOT NULL`)
}

// ActiveASCIITopics is ActiveTopics without the names that could cause IsUnreadable, none of which is
// valid.
func (s *Store) ActiveASCIITopics(ctx context.Context, limit int) ([]string, error) {
	return s.activeTopics(ctx, limit, `topic ~ '^[ -~]*$'`)
}

func (s *Store) activeTopics(ctx context.Context, limit int, condition string) (topics []string, err error) {
	tx := s.begin(transactionTimeout)
	tx.add(activeSQL+`SELECT topic FROM active WHERE `+condition+` LIMIT $1`, limit).Query(collect(&topics, pgx.RowTo[string]))
	err = tx.commit(ctx, "look for pending rows")
	return topics, err
}

// Selection limits the rows that Read returns.
type Selection struct {
	Topic    string
	RowsMax  int
	BytesMax int64
	// RowBytesMax is the size above which a row is Omitted, and does not count toward BytesMax.
	RowBytesMax int64
	// LastID, unless it is nil, is the highest ID to read.
	LastID *RowID
	// SkippedKeys are record keys whose rows are left out.
	SkippedKeys [][]byte
}

// readSQL returns the first pending rows, and the payloads of those that fit into $3 bytes. It
// subtracts times as numbers, because an application can write infinity.
const readSQL = `
	SELECT id, idempotency_key, bytes, NOT fits,
		CASE WHEN fits THEN key END, CASE WHEN fits THEN key_bytes END,
		CASE WHEN fits THEN value END, CASE WHEN fits THEN value_bytes END,
		CASE WHEN fits THEN headers::text END,
		CASE WHEN first_sent_at IS NOT NULL THEN date_part('epoch', statement_timestamp()) - date_part('epoch', first_sent_at) END, touched
	FROM (
		SELECT *, coalesce(sum(bytes) FILTER (WHERE bytes <= $5) OVER (ORDER BY id ROWS UNBOUNDED PRECEDING), 0) AS total
		FROM (
			SELECT id, idempotency_key, key, key_bytes, value, value_bytes, headers, first_sent_at, xmax <> 0 AS touched,
				octet_length(idempotency_key)::bigint + coalesce(octet_length(key), octet_length(key_bytes), 0)
					+ coalesce(octet_length(value), octet_length(value_bytes), 0)
					+ coalesce(octet_length(headers::text), 0) AS bytes
			FROM {outbox}
			WHERE topic = $1 AND outcome IS NULL AND ($6::bigint IS NULL OR id <= $6)
				AND ($4::bytea[] IS NULL OR coalesce(coalesce(key_bytes, convert_to(key, 'UTF8')) <> ALL ($4), true))
			ORDER BY id LIMIT $2) AS pending
		) AS summed, LATERAL (SELECT bytes <= $5::bigint AND total <= $3::bigint AS fits) AS size
	WHERE total - CASE WHEN bytes <= $5 THEN bytes ELSE 0 END <= $3
	ORDER BY id`

// Read returns a topic's first pending rows in the order of their IDs. If it stops at
// Selection.BytesMax, the last row is Omitted.
//
// IDs commit out of order, so every call starts at the lowest pending ID and uses one snapshot. If
// row A committed before row B was inserted, A has the lower ID, and a snapshot that has B also has
// A.
func (s *Store) Read(ctx context.Context, selection Selection) (rows []Row, err error) {
	tx := s.begin(transactionTimeout)
	tx.add(readSQL, selection.Topic, selection.RowsMax, selection.BytesMax, selection.SkippedKeys,
		selection.RowBytesMax, selection.LastID).Query(func(source pgx.Rows) error {
		rows, err = scanRows(source)
		return err
	})
	err = tx.commit(ctx, "read pending rows")
	return rows, err
}

func scanRows(source pgx.Rows) (rows []Row, err error) {
	var row Row
	var keyBytes, valueBytes []byte
	var age pgtype.Float8

	targets := []any{(*int64)(&row.ID), &row.IdempotencyKey, &row.Bytes, &row.Omitted, &row.Key, &keyBytes, &row.Value, &valueBytes, &row.Headers, &age, &row.MayBeLocked}
	_, err = pgx.ForEachRow(source, targets, func() error {
		if keyBytes != nil {
			row.Key = keyBytes
		}
		if valueBytes != nil {
			row.Value = valueBytes
		}
		row.Started = age.Valid
		row.Age = ageOf(age.Float64)

		// append alone would grow a long slice by only a quarter each time.
		if len(rows) == cap(rows) {
			rows = slices.Grow(rows, len(rows))
		}
		rows = append(rows, row)
		return nil
	})
	return rows, err
}

// ageOf converts seconds. A time in the future shows that the clock was set back, so the row can
// have any age.
func ageOf(seconds float64) time.Duration {
	const toleranceSeconds, centurySeconds = 30, 100 * 365 * 24 * 60 * 60
	if seconds < -toleranceSeconds || seconds > centurySeconds {
		return math.MaxInt64
	}
	return time.Duration(seconds * float64(time.Second))
}

// ofRowsSQL selects the pending rows that rowArguments describes, if the topic still has the
// Destination. The range of IDs limits the scan whatever the statistics say.
const ofRowsSQL = `
	WHERE EXISTS (SELECT FROM {topics} WHERE ` + ofDestinationSQL + `)
		AND topic = $1 AND outcome IS NULL AND id BETWEEN $5 AND $6 AND id::text || ' ' || idempotency_key = ANY ($7::text[])`

// excludeResend orders the following statements with Resend: a row is either changed before the
// resend looks at it, or not at all. The lock lets others update the topic's row.
func (tx *transaction) excludeResend(topic string) {
	tx.add(`SELECT FROM {topics} WHERE topic = $1 FOR KEY SHARE`, topic)
}

// rowArguments returns the arguments of ofRowsSQL, followed by more. rows must not be empty.
func rowArguments(d Destination, rows []Row, more ...any) []any {
	first, last := rows[0].ID, rows[0].ID
	names := make([]string, len(rows))
	for i, row := range rows {
		first, last = min(first, row.ID), max(last, row.ID)
		names[i] = strconv.FormatInt(int64(row.ID), 10) + " " + row.IdempotencyKey
	}
	return append(d.arguments(int64(first), int64(last), names), more...)
}

// Unlocked returns the IDs of those rows that no open transaction keeps from being changed. rows
// must not be empty.
func (s *Store) Unlocked(ctx context.Context, d Destination, rows []Row) (ids []RowID, err error) {
	// This is a single row, so the locks do not wait for the client to read the result.
	tx := s.begin(transactionTimeout)
	tx.add(`SELECT ARRAY (SELECT id FROM {outbox}`+ofRowsSQL+` FOR NO KEY UPDATE SKIP LOCKED)`, rowArguments(d, rows)...).QueryRow(scanOne(&ids))
	err = tx.commit(ctx, "look for locked rows")
	return ids, err
}

// Start commits first_sent_at for those rows that are not Started, which also makes them durable.
// It needs the confirmation of state, which a database that was restored lacks. After an error, which
// may be ErrChanged, no row may be sent.
func (s *Store) Start(ctx context.Context, state State, rows []Row) error {
	fresh := make([]Row, 0, len(rows))
	for _, row := range rows {
		if !row.Started {
			fresh = append(fresh, row)
		}
	}
	if len(fresh) == 0 {
		return nil
	}

	var changed int64
	tx := s.begin(transactionTimeout)
	tx.excludeResend(state.Topic)
	tx.addCounted(&changed, `UPDATE {outbox} SET first_sent_at = statement_timestamp()`+ofRowsSQL+` AND first_sent_at IS NULL
		AND (SELECT confirmed_at >= $8 FROM {topics} WHERE topic = $1)`, rowArguments(state.Destination, fresh, state.Now)...)
	if err := tx.commit(ctx, "set first_sent_at"); err != nil {
		return err
	}
	if changed != int64(len(fresh)) {
		return ErrChanged
	}
	return nil
}

// Mark gives each row its result, unless that is Pending, and remembers the last records. It returns
// how many rows have got each outcome. The error can be ErrChanged.
func (s *Store) Mark(ctx context.Context, state State, results map[Result][]Row, last Records) (map[Outcome]int64, error) {
	counts := make(map[Outcome]*int64)
	unmarked := 0
	tx := s.begin(transactionTimeout)
	tx.excludeResend(state.Topic)
	for result, rows := range results {
		if result.Outcome == Pending {
			continue
		}
		if counts[result.Outcome] == nil {
			counts[result.Outcome] = new(int64)
		}
		unmarked += len(rows)
		tx.addCounted(counts[result.Outcome], `UPDATE {outbox} SET outcome = $8, detail = nullif($9, ''), done_at = statement_timestamp()`+ofRowsSQL,
			rowArguments(state.Destination, rows, string(result.Outcome), result.Detail)...)
	}
	if unmarked == 0 {
		return nil, nil
	}

	// A relay that was paused must not replace a later record. Nor may a database that was restored
	// learn of these records, which would hide that it has forgotten others.
	if len(last) > 0 {
		tx.add(`UPDATE {topics} SET last_records = coalesce(last_records, '{}') || coalesce((
				SELECT jsonb_object_agg(key, value) FROM jsonb_each($5) WHERE value->'offset' > coalesce(last_records->key->'offset', '-1')), '{}')
			WHERE `+ofDestinationSQL+` AND confirmed_at >= $6`, state.arguments(jsonText(last), state.Now)...)
	}
	if err := tx.commit(ctx, "store the outcomes"); err != nil {
		return nil, err
	}

	marked := make(map[Outcome]int64)
	for outcome, count := range counts {
		marked[outcome] = *count
		unmarked -= int(*count)
	}
	if unmarked != 0 {
		return marked, ErrChanged
	}
	return marked, nil
}

// DeleteSent deletes up to limit rows that were sent more than keep ago, if the topic still has the
// Destination. It returns their number, and records that a resend cannot reach back beyond them.
func (s *Store) DeleteSent(ctx context.Context, d Destination, keep time.Duration, limit int) (deleted int, err error) {
	tx := s.begin(transactionTimeout)
	tx.add(`WITH deleted AS (
			DELETE FROM {outbox} WHERE topic = $1 AND idempotency_key = ANY (ARRAY (
				SELECT idempotency_key FROM {outbox}
				WHERE EXISTS (SELECT FROM {topics} WHERE `+ofDestinationSQL+` FOR SHARE)
					AND topic = $1 AND outcome = 'sent' AND done_at < statement_timestamp() - make_interval(secs => $5)
				ORDER BY done_at LIMIT $6 FOR UPDATE SKIP LOCKED))
			RETURNING done_at),
		recorded AS (
			UPDATE {topics} SET deleted_until = greatest(deleted_until, (SELECT max(done_at) FROM deleted))
			WHERE topic = $1 AND EXISTS (SELECT FROM deleted))
		SELECT count(*) FROM deleted`, d.arguments(keep.Seconds(), limit)...).QueryRow(scanOne(&deleted))
	err = tx.commit(ctx, "delete old rows")
	return deleted, err
}
