package outbox

// This file has what a keeper verifies before it lets its worker send.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// reading is a topic's State, and the relay's times before and after it was read.
type reading struct {
	store.State
	began, ended time.Time
}

// checkClocks returns an error if the database's clock is known to differ too much from the
// relay's.
func (r reading) checkClocks() error {
	const consequence = "correct the wrong one, because the resend after a failover and the age of rows depend on it"

	if behind := r.began.Sub(r.Now); behind > clockSkewMax {
		return fmt.Errorf("the database's clock is %v behind the relay's: %s", behind.Round(time.Minute), consequence)
	}
	if ahead := r.Now.Sub(r.ended); ahead > clockSkewMax {
		return fmt.Errorf("the database's clock is %v ahead of the relay's: %s", ahead.Round(time.Minute), consequence)
	}
	return nil
}

// verify returns the topic if it can take the rows. It updates r if it stores other IDs.
func (k *keeper) verify(ctx context.Context, r *reading) (Topic, error) {
	topic, err := k.cfg.Cluster.Inspect(ctx, r.Topic)
	if errors.Is(err, errNoTopic) && r.IDs != (store.IDs{}) {
		err = resendError{"the topic does not exist, although rows were sent to it, and must be created again"}
	}
	if err != nil {
		return topic, err
	}

	if topic.IDs() != r.IDs {
		if topic, err = k.changeIDs(ctx, r, topic); err != nil {
			return topic, err
		}
	}

	if err := checkForLoss(ctx, k.cfg.Cluster, r.State, topic, k.standing == unconfirmed); err != nil {
		return topic, err
	}
	if err := k.checkOrder(ctx, r.State); err != nil {
		return topic, err
	}

	rows, err := backdate(ctx, k.cfg.Store, r.State, topic)
	if rows > 0 || r.ConfirmedAt != nil && mayHaveForgotten(r.State, topic) {
		k.worker.log.Warn("topic has records that the database does not remember; if it was restored, see the manual before you insert payments again",
			"last_check", r.ConfirmedAt, "pending_rows_that_may_be_sent", rows)
	}
	return topic, err
}

// checkOrder returns an error unless the IDs of the rows give their order.
func (k *keeper) checkOrder(ctx context.Context, state store.State) error {
	repair := fmt.Sprintf("run the SQL that `%s` prints", k.cfg.Store.Table().Command("schema --repair-ids"))

	switch state.Sequence {
	case store.SequenceBehind:
		return errors.New("the sequence of the column id is behind the rows, as after a move by logical replication, so new rows would overtake others: " + repair)
	case store.SequenceCached:
		return errors.New("the sequence of the column id has a cache or counts down, so rows would overtake each other: " + repair)
	case store.SequenceUnreadable:
		return errors.New("the relay may not read the sequence of the column id: run " + k.cfg.Store.GrantSequence())
	case store.SequenceMissing:
		return errors.New("the column id has no sequence of its own: make it GENERATED ALWAYS AS IDENTITY again, and then " + repair)
	case store.SequenceInOrder:
	}

	// The sequence may have caught up unnoticed. An ORM can set created_at, so that column counts
	// only when the IDs are in doubt.
	if state.Order == store.OrderConfirmed {
		return nil
	}
	misordered, err := k.cfg.Store.Misordered(ctx, state)
	if misordered {
		return errors.New("the ids of a record key's rows contradict their created_at, as after a move of the table: unless the application sets that column, " + repair)
	}
	return err
}

func faultOf(err error) store.Fault {
	loss, isLoss := errors.AsType[lossError](err)
	_, needsResend := errors.AsType[resendError](err)
	return store.Fault{Text: describe(err), NeedsResend: isLoss || needsResend, Partitions: loss.partitions}
}

// changeIDs stores the IDs of the topic that has the name now, if it is known which rows that topic
// lacks. It then reads r and the topic again, in that order, because another relay may be sending.
func (k *keeper) changeIDs(ctx context.Context, r *reading, topic Topic) (Topic, error) {
	k.worker.permit.Store(nil)

	promotion, err := k.cfg.Cluster.Promotion(ctx, r.Topic)
	if err != nil {
		return topic, err
	}
	if r.IDs == (store.IDs{}) {
		err = k.bind(ctx, r.State, topic)
	} else {
		err = k.follow(ctx, *r, topic, promotion)
	}
	if err != nil {
		return topic, err
	}

	if *r, err = k.read(ctx); err != nil {
		return topic, err
	}
	if topic, err = k.cfg.Cluster.Inspect(ctx, r.Topic); err == nil && topic.IDs() != r.IDs {
		err = store.ErrChanged
	}
	return topic, err
}

// bind stores the first IDs of a topic, unless the relay seems to have the wrong brokers.
func (k *keeper) bind(ctx context.Context, state store.State, topic Topic) error {
	other, err := k.findOtherCluster(ctx, topic.ClusterID)
	if err != nil {
		return err
	}
	if other != nil {
		return fmt.Errorf("the topic is in cluster %s, and the rows of topic %s went to cluster %s: correct the relay's brokers, "+
			"or run `%s --since -0s --topic %s` if both are right",
			topic.ClusterID, other.Topic, other.IDs.Cluster, k.cfg.Store.Table().Command("resend"), textfile.ShellWord(topic.Name))
	}

	_, _, err = newResend(k.cfg.Store, state, topic, nil).Run(ctx)
	return err
}

// findOtherCluster returns a topic of the table whose rows went to another cluster, or nil. For a
// table that has sent nothing, it returns one of another table, unless any table uses the cluster.
func (k *keeper) findOtherCluster(ctx context.Context, clusterID string) (*store.Destination, error) {
	var other *store.Destination
	usesCluster := func(db *store.Store) (uses bool, _ error) {
		known, err := db.Destinations(ctx, TopicsMax)
		for _, d := range known {
			uses = uses || d.IDs.Cluster == clusterID
			if d.IDs.Cluster != clusterID && d.IDs.Cluster != "" {
				other = &d
			}
		}
		return uses, err
	}

	if uses, err := usesCluster(k.cfg.Store); uses || other != nil || err != nil {
		return other, err
	}

	k.shared.search.Lock()
	defer k.shared.search.Unlock()
	if k.shared.allowedCluster == clusterID {
		return nil, nil
	}

	database := k.cfg.Store.Database()
	tables, err := database.Tables(ctx, TablesMax)
	for _, table := range tables {
		// The relay need not be allowed to read the other tables.
		if uses, _ := usesCluster(database.Store(table.Table)); uses {
			other = nil
			break
		}
	}

	if other == nil && err == nil {
		k.shared.allowedCluster = clusterID
	}
	return other, err
}

// follow makes the rows pending that a promoted topic may lack.
func (k *keeper) follow(ctx context.Context, r reading, topic Topic, promotion *adminclient.Promotion) error {
	since, err := missingSince(r.Destination, topic.IDs(), promotion, r.ended.Sub(r.Now))
	if err != nil {
		return err
	}

	if slices.ContainsFunc(r.Partitions, func(p store.Partition) bool { return p.Incomplete }) {
		return resendError{"the topic was promoted from one that had lost records"}
	}

	resend := newResend(k.cfg.Store, r.State, topic, promotion)
	if resend.KeysSince != nil {
		return resendError{"the topic was promoted without all its idempotency keys, so a row that is sent again could be stored twice"}
	}
	if err := resend.beginAt(ctx, k.cfg.Cluster, since); err != nil {
		return err
	}
	if resend.Lacking != "" {
		return resendError{fmt.Sprintf("the promoted topic lacks the key %q of a row that was sent well before its checkpoint, so a clock may have been wrong",
			resend.Lacking)}
	}

	rows, incomplete, err := resend.Run(ctx)
	if err != nil {
		return err
	}

	k.counters.add(r.Topic, store.Pending, rows)
	k.worker.log.Info("topic was promoted; sending the rows again that it may lack",
		"promotion", promotion.Kind(), "cluster_id", topic.ClusterID, "since", since.UTC(), "rows", rows)
	if incomplete {
		k.worker.log.Error("rows that the topic may lack have been deleted; see `oncemq outbox status`", "since", since.UTC())
	}
	return nil
}
