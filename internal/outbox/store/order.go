package store

import "context"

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

// GrantSequence returns the statement that ends SequenceUnreadable.
func (s *Store) GrantSequence() string {
	return s.names.Replace(`GRANT SELECT ON SEQUENCE {sequence} TO PUBLIC;`)
}

// Misordered reports whether a pending row has no higher ID than a row of its record key that has
// an earlier created_at. It reads all pending rows of the topic, and the last sent ones, which a
// resend may make pending.
func (s *Store) Misordered(ctx context.Context, topic string) (misordered bool, err error) {
	const sentRowsMax = 10_000

	tx := s.begin(resendTimeout)
	tx.add(`SELECT EXISTS (
		SELECT FROM (
			SELECT id, outcome, max(id) OVER (
				PARTITION BY key COLLATE "C", key_bytes ORDER BY created_at, id ROWS UNBOUNDED PRECEDING EXCLUDE CURRENT ROW) AS earlier
			FROM (
				SELECT id, outcome, key, key_bytes, created_at FROM {outbox} WHERE topic = $1 AND outcome IS NULL
				UNION ALL
				(SELECT id, outcome, key, key_bytes, created_at FROM {outbox} WHERE topic = $1 AND outcome = 'sent'
					ORDER BY done_at DESC LIMIT $2)) AS recent
			WHERE key IS NOT NULL OR key_bytes IS NOT NULL) AS ordered
		WHERE outcome IS NULL AND id <= earlier)`, topic, sentRowsMax).QueryRow(scanOne(&misordered))
	err = tx.commit(ctx, "check the order of the IDs")
	return misordered, err
}
