package store

import (
	"context"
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

const destinationsSQL = `SELECT topic, coalesce(cluster_id, ''), coalesce(topic_id, ''), epoch, coalesce(former_topic_id, '') FROM {topics} `

func scanDestination(row pgx.CollectableRow) (d Destination, err error) {
	err = row.Scan(&d.Topic, &d.IDs.Cluster, &d.IDs.Topic, &d.Epoch, &d.FormerTopicID)
	return d, err
}

// Destinations returns those of up to limit topics, by name. Those without IDs come last.
func (s *Store) Destinations(ctx context.Context, limit int) (list []Destination, err error) {
	tx := s.begin(transactionTimeout)
	tx.add(destinationsSQL+`ORDER BY cluster_id IS NULL, topic LIMIT $1`, limit).Query(collect(&list, scanDestination))
	err = tx.commit(ctx, "list the topics")
	return list, err
}

// Track returns the Destination of a topic, and creates it if the topic has pending rows. A topic
// that has none and was never sent to is forgotten, and then found is false.
func (s *Store) Track(ctx context.Context, topic string) (d Destination, found bool, err error) {
	const hasPendingRows = `EXISTS (SELECT FROM {outbox} WHERE topic = $1 AND outcome IS NULL)`

	var list []Destination
	tx := s.begin(transactionTimeout)
	tx.add(`INSERT INTO {topics} (topic) SELECT $1::text WHERE NOT EXISTS (SELECT FROM {topics} WHERE topic = $1) AND `+hasPendingRows+`
		ON CONFLICT DO NOTHING`, topic)
	tx.add(`DELETE FROM {topics} WHERE topic = $1 AND cluster_id IS NULL AND NOT `+hasPendingRows, topic)
	tx.add(destinationsSQL+`WHERE topic = $1`, topic).Query(collect(&list, scanDestination))
	if err := tx.commit(ctx, "read the topic's state"); err != nil || len(list) == 0 {
		return d, false, err
	}
	return list[0], true, nil
}

// Fault says why a topic's rows are not being sent. The zero value means that they are.
type Fault struct {
	Text string // must not contain NUL
	// NeedsResend means that the fault lasts until an operator runs `oncemq outbox resend`.
	NeedsResend bool
}

// Lease takes or renews a topic's lease for a duration, and stores the owner's fault. A duration of
// 0 gives the lease up, and keeps an earlier NeedsResend. It changes nothing and returns false if
// another owner has the lease, or if the Destination has changed.
func (s *Store) Lease(ctx context.Context, d Destination, owner string, duration time.Duration, fault Fault) (bool, error) {
	// A lease that ends too late comes from a clock that has since been set back.
	const leaseMax = `interval '1 minute'`

	var changed int64
	tx := s.begin(transactionTimeout)
	tx.addCounted(&changed, `UPDATE {topics}
		SET lease_owner = $5, lease_until = statement_timestamp() + make_interval(secs => $6),
			fault = nullif($7, ''), needs_resend = $8 OR needs_resend AND $6 = 0
		WHERE `+ofDestinationSQL+` AND (lease_owner = $5 OR lease_until IS NULL
			OR lease_until NOT BETWEEN clock_timestamp() AND clock_timestamp() + `+leaseMax+`)`,
		d.arguments(owner, duration.Seconds(), fault.Text, fault.NeedsResend)...)
	err := tx.commit(ctx, "update the topic's lease")
	return err == nil && changed == 1, err
}

// Release ends the leases of an owner, so that another relay need not wait for them.
func (s *Store) Release(ctx context.Context, owner string) error {
	tx := s.begin(transactionTimeout)
	tx.add(`UPDATE {topics} SET lease_until = NULL WHERE lease_owner = $1`, owner)
	return tx.commit(ctx, "release the leases")
}
