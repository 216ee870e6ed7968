package store

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/jackc/pgx/v5"
)

// IDs identify a topic. Its name does not: a standby, a restored cluster or a recreated topic has
// the same name and other records.
type IDs struct{ Cluster, Topic string }

// Destination says where a topic's rows have gone. A change to a row counts only while the stored
// Destination is the one that the caller has read.
type Destination struct {
	Topic string
	IDs   IDs // zero before the first row
	Epoch int64
	// FormerTopicID is the topic ID that was stored before this one.
	FormerTopicID string
}

// ofDestinationSQL selects the row of {topics} that Destination.arguments describes.
const ofDestinationSQL = `(topic, coalesce(cluster_id, ''), coalesce(topic_id, ''), epoch) = ($1::text, $2::text, $3::text, $4::bigint)`

// arguments returns the arguments of ofDestinationSQL, followed by more.
func (d Destination) arguments(more ...any) []any {
	return append([]any{d.Topic, d.IDs.Cluster, d.IDs.Topic, d.Epoch}, more...)
}

const destinationSQL = `topic, coalesce(cluster_id, ''), coalesce(topic_id, ''), epoch, coalesce(former_topic_id, '')`

func scanDestination(row pgx.CollectableRow) (d Destination, err error) {
	err = row.Scan(&d.Topic, &d.IDs.Cluster, &d.IDs.Topic, &d.Epoch, &d.FormerTopicID)
	return d, err
}

// Destinations returns those of up to limit topics, by name. Those without IDs come last.
func (s *Store) Destinations(ctx context.Context, limit int) (list []Destination, err error) {
	tx := s.begin(transactionTimeout)
	tx.add(`SELECT `+destinationSQL+` FROM {topics} ORDER BY cluster_id IS NULL, topic LIMIT $1`, limit).Query(collect(&list, scanDestination))
	err = tx.commit(ctx, "list the topics")
	return list, err
}

// Partition is what the database remembers of one partition of a topic.
type Partition struct {
	End int64 `json:"end"` // the log end offset
	// LostUntil is the end of the offsets before End that an operator has given up, or 0.
	LostUntil int64 `json:"lost_until,omitempty"`
	// Incomplete means that a check has missed records in the partition. Only a Resend ends that.
	Incomplete bool `json:"incomplete,omitempty"`
}

// Record is a record that a relay has stored.
type Record struct {
	Offset         int64     `json:"offset"`
	IdempotencyKey string    `json:"idempotency_key"`
	Time           time.Time `json:"time"` // not after the record was stored
}

// Records has a Record for some partitions.
type Records map[int32]Record

// State is all that the database remembers of a topic.
type State struct {
	Destination
	Now time.Time // when the State was read
	// ConfirmedAt is the start of the last check that has passed, and nil before the first.
	ConfirmedAt *time.Time
	// Partitions are those of that check or a later resend. They are nil if there was neither.
	Partitions  []Partition
	LastRecords Records

	Sequence Sequence
	Order    Order
	tableID  string
}

func (tx *transaction) addState(list *[]State, topic string) {
	scan := func(row pgx.CollectableRow) (s State, err error) {
		err = row.Scan(&s.Topic, &s.IDs.Cluster, &s.IDs.Topic, &s.Epoch, &s.FormerTopicID,
			&s.Now, &s.ConfirmedAt, &s.Partitions, &s.LastRecords, &s.Sequence, &s.Order, &s.tableID)
		return s, err
	}
	tx.add(`SELECT `+destinationSQL+`, statement_timestamp(), confirmed_at, partitions, last_records, `+sequenceSQL+`,
			`+orderSQL+`, `+tableIDSQL+`
		FROM {topics} WHERE topic = $1`, topic).Query(collect(list, scan))
}

// State returns the State of a topic that Destinations has listed. The error can be ErrChanged.
func (s *Store) State(ctx context.Context, topic string) (State, error) {
	var list []State
	tx := s.begin(transactionTimeout)
	tx.addState(&list, topic)
	if err := tx.commit(ctx, "read the topic's state"); err != nil || len(list) == 0 {
		return State{}, cmp.Or(err, ErrChanged)
	}
	return list[0], nil
}

// Track returns the State of a topic, and creates it if the topic has pending rows. A topic that has
// none and was never sent to is forgotten, and then found is false.
func (s *Store) Track(ctx context.Context, topic string) (state State, found bool, err error) {
	const hasPendingRows = `EXISTS (SELECT FROM {outbox} WHERE topic = $1 AND outcome IS NULL)`

	var list []State
	tx := s.begin(transactionTimeout)
	tx.add(`INSERT INTO {topics} (topic) SELECT $1::text WHERE NOT EXISTS (SELECT FROM {topics} WHERE topic = $1) AND `+hasPendingRows+`
		ON CONFLICT DO NOTHING`, topic)
	tx.add(`DELETE FROM {topics} WHERE topic = $1 AND cluster_id IS NULL AND NOT `+hasPendingRows, topic)
	tx.addState(&list, topic)
	if err := tx.commit(ctx, "read the topic's state"); err != nil || len(list) == 0 {
		return state, false, err
	}
	return list[0], true, nil
}

// leaseSQL selects the row of ofDestinationSQL if the relay $5 may take its lease, and if it still
// has the confirmed_at $6. So a check of one copy of the database is not stored in another. A lease
// that ends too late comes from a clock that has since been set back.
const leaseSQL = ofDestinationSQL + ` AND confirmed_at IS NOT DISTINCT FROM $6::timestamptz AND (lease_owner = $5 OR lease_until IS NULL
	OR lease_until NOT BETWEEN clock_timestamp() AND clock_timestamp() + interval '1 minute')`

// Confirmation is the result of a check that has passed.
type Confirmation struct {
	Owner      string
	Lease      time.Duration
	Partitions []Partition
	// Fault is a problem that does not keep the relay from trying. It must not contain NUL.
	Fault string
}

// Confirm stores the result of a check that began with a State, and takes or renews the topic's
// lease. It changes nothing and returns false if another owner has the lease, or if the State has
// changed.
func (s *Store) Confirm(ctx context.Context, state State, c Confirmation) (bool, error) {
	var changed int64
	tx := s.begin(transactionTimeout)
	tx.addCounted(&changed, `UPDATE {topics}
		SET lease_owner = $5, lease_until = statement_timestamp() + make_interval(secs => $7), fault = nullif($8, ''),
			needs_resend = false, confirmed_at = $9, partitions = $10, ordered_in = $11
		WHERE `+leaseSQL,
		state.arguments(c.Owner, state.ConfirmedAt, c.Lease.Seconds(), c.Fault, state.Now, jsonText(c.Partitions), state.tableID)...)
	err := tx.commit(ctx, "update the topic's lease")
	return err == nil && changed == 1, err
}

// Fault says why a topic's rows are not being sent.
type Fault struct {
	Text string // must not contain NUL
	// NeedsResend means that the fault lasts until an operator runs `oncemq outbox resend`.
	NeedsResend bool
	// Partitions, unless nil, replace those of the State.
	Partitions []Partition
}

// GiveUp stores a fault and ends the owner's lease, under the conditions of Confirm. It keeps an
// earlier NeedsResend. After a fault of the Sequence, the State has OrderBroken until it is confirmed.
func (s *Store) GiveUp(ctx context.Context, state State, owner string, fault Fault) error {
	tx := s.begin(transactionTimeout)
	tx.add(`UPDATE {topics}
		SET lease_owner = $5, lease_until = NULL, fault = nullif($7, ''), needs_resend = needs_resend OR $8,
			partitions = coalesce(nullif($9::jsonb, 'null'), partitions), ordered_in = CASE WHEN $10 THEN 'broken' ELSE ordered_in END
		WHERE `+leaseSQL,
		state.arguments(owner, state.ConfirmedAt, fault.Text, fault.NeedsResend, jsonText(fault.Partitions), state.Sequence.misorders())...)
	return tx.commit(ctx, "store the topic's fault")
}

// NoteLoss makes a partition of the last confirmation Incomplete. It raises the epoch, so that no
// check in progress undoes that.
func (s *Store) NoteLoss(ctx context.Context, d Destination, partition int32) error {
	tx := s.begin(transactionTimeout)
	tx.add(`UPDATE {topics} SET partitions = jsonb_set(partitions, ARRAY[$5::int::text, 'incomplete'], 'true'), epoch = epoch + 1
		WHERE `+ofDestinationSQL, d.arguments(partition)...)
	return tx.commit(ctx, "store the loss of records")
}

// jsonText encodes one of this file's types, which cannot fail.
func jsonText(value any) string {
	text, _ := json.Marshal(value)
	return string(text)
}

// Release ends the leases of an owner, so that another relay need not wait for them.
func (s *Store) Release(ctx context.Context, owner string) error {
	tx := s.begin(transactionTimeout)
	tx.add(`UPDATE {topics} SET lease_until = NULL WHERE lease_owner = $1`, owner)
	return tx.commit(ctx, "release the leases")
}
