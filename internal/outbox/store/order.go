package store

import (
	"context"
	"time"
)

// Sequence says whether the sequence of the IDs gives new rows their order.
type Sequence string

// The states of a sequence.
const (
	SequenceInOrder Sequence = "in order"
	// SequenceBehind gives new rows lower IDs than earlier ones have. Logical replication copies the
	// rows and not the sequence.
	SequenceBehind Sequence = "behind"
	// SequenceCached gives each connection a range of IDs, or counts down.
	SequenceCached     Sequence = "cached"
	SequenceUnreadable Sequence = "unreadable"
	SequenceMissing    Sequence = "missing"
)

func (s Sequence) misorders() bool { return s == SequenceBehind || s == SequenceCached }

// sequenceSQL is the Sequence for the topic $1. No index has the highest ID of all rows, so it takes
// the last pending and the last sent one. A sequence that was reset has no value until the next insert.
const sequenceSQL = `coalesce((
	SELECT CASE
		WHEN seqcache <> 1 OR seqincrement < 1 THEN 'cached'
		WHEN NOT has_sequence_privilege(seqrelid, 'SELECT, USAGE') THEN 'unreadable'
		WHEN pg_sequence_last_value(seqrelid) < greatest(
			(SELECT id FROM {outbox} WHERE topic = $1 AND outcome IS NULL ORDER BY id DESC LIMIT 1),
			(SELECT id FROM {outbox} WHERE topic = $1 AND outcome = 'sent' ORDER BY done_at DESC LIMIT 1)) THEN 'behind'
		ELSE 'in order' END
	FROM pg_sequence WHERE seqrelid = (SELECT pg_get_serial_sequence({outbox_text}, 'id')::regclass)), 'missing')`

// tableIDSQL identifies the outbox table. It changes when the rows are copied by a dump or by logical
// replication, and not when a physical replica takes over.
const tableIDSQL = `(SELECT system_identifier || '/' || {outbox_text}::regclass::oid FROM pg_control_system())`

// CheckOrder returns ErrChanged unless the table is the one in which a topic's order was confirmed,
// and the sequence is still in order.
func (s *Store) CheckOrder(ctx context.Context, topic string) error {
	var inOrder bool
	tx := s.begin(transactionTimeout)
	tx.add(`SELECT EXISTS (SELECT FROM {topics} WHERE topic = $1 AND ordered_in = `+tableIDSQL+` AND `+sequenceSQL+` = 'in order')`,
		topic).QueryRow(scanOne(&inOrder))
	if err := tx.commit(ctx, "check the sequence"); err != nil || inOrder {
		return err
	}
	return ErrChanged
}

// GrantSequence returns the statement that ends SequenceUnreadable.
func (s *Store) GrantSequence() string {
	return s.names.Replace(`GRANT SELECT ON SEQUENCE {sequence} TO PUBLIC;`)
}

// Order says whether the IDs that a topic's rows have are known to give their order.
type Order string

// The states of the order.
const (
	// OrderConfirmed means that a relay has checked this table, or that an operator vouches for it.
	OrderConfirmed Order = "confirmed"
	// OrderUnknown means that no relay has checked this table, whose rows may come from another.
	OrderUnknown Order = "unknown"
	// OrderBroken means that a relay has found the Sequence wrong.
	OrderBroken Order = "broken"
)

// orderSQL is the Order of a row of {topics}.
const orderSQL = `CASE WHEN ordered_in IN ('accepted', ` + tableIDSQL + `) THEN 'confirmed' WHEN ordered_in = 'broken' THEN 'broken' ELSE 'unknown' END`

// misorderedSQL is the query of Misordered, with the tolerance in seconds as $2. Comparing the rows of
// each key takes a sort, so it first looks for a contradiction between neighbors in the index.
const misorderedSQL = `
	WITH pending AS NOT MATERIALIZED (
		SELECT id, outcome, key, key_bytes, created_at FROM {outbox} WHERE topic = $1 AND outcome IS NULL),
	sent AS (
		SELECT id, outcome, key, key_bytes, created_at FROM {outbox} WHERE topic = $1 AND outcome = 'sent'
		ORDER BY done_at DESC LIMIT 10000)
	SELECT CASE WHEN (SELECT id FROM pending ORDER BY id LIMIT 1) <= (SELECT max(id) FROM sent) OR EXISTS (
			SELECT FROM (SELECT created_at, lag(created_at) OVER (ORDER BY id ROWS CURRENT ROW) AS previous FROM pending) AS pairs
			WHERE previous > created_at AND date_part('epoch', previous) - date_part('epoch', created_at) >= $2::float8)
		THEN EXISTS (
			SELECT FROM (
				SELECT id, outcome, max(id) OVER (
					PARTITION BY key COLLATE "C", key_bytes ORDER BY date_part('epoch', created_at)
					RANGE BETWEEN UNBOUNDED PRECEDING AND $2::float8 PRECEDING) AS earlier
				FROM (TABLE pending UNION ALL TABLE sent) AS recent WHERE key IS NOT NULL OR key_bytes IS NOT NULL) AS ordered
			WHERE outcome IS NULL AND id <= earlier)
		ELSE false END`

// Misordered reports whether a pending row has no higher ID than a row of its record key that has
// an earlier created_at. It reads all pending rows of the topic, and the last sent ones, which a
// resend may make pending.
func (s *Store) Misordered(ctx context.Context, state State) (misordered bool, err error) {
	// Concurrent inserts can take their IDs and their times in different orders. A move takes longer.
	tolerance := 100 * time.Millisecond
	if state.Order == OrderBroken {
		tolerance = time.Microsecond / 2
	}

	tx := s.begin(resendTimeout)
	tx.add(misorderedSQL, state.Topic, tolerance.Seconds()).QueryRow(scanOne(&misordered))
	err = tx.commit(ctx, "check the order of the IDs")
	return misordered, err
}
