package outbox

// This file compares a topic with what the database remembers of it. Both keep their IDs when they
// return to an earlier state, so only their contents show that.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// hasGrown reports whether a topic has records that the database does not remember. They come from
// another producer, or from a relay whose commits the database has lost.
func hasGrown(state store.State, topic Topic) bool {
	for number, partition := range topic.Partitions {
		var known int64
		if number < len(state.Partitions) {
			known = state.Partitions[number].End
		}
		if last, found := state.LastRecords[int32(number)]; found {
			known = max(known, last.Offset+1)
		}

		if partition.End > known {
			return true
		}
	}
	return false
}

func isRecreated(state store.State, topic Topic) bool {
	return state.IDs.Cluster == topic.ClusterID && state.IDs != topic.IDs()
}

// backdateTolerance is by how much a first_sent_at may be too late, because the window's margin covers
// that. So a relay that runs beside other producers backdates nothing.
func (t Topic) backdateTolerance() time.Duration { return t.margin() / 4 }

// mayHaveForgotten reports whether the database may have forgotten sends that matter for the window.
func mayHaveForgotten(state store.State, topic Topic) bool {
	// The offsets of a topic that was created again cannot be compared.
	if isRecreated(state, topic) {
		state.Partitions, state.LastRecords = nil, nil
	}

	isRecent := state.ConfirmedAt != nil && state.Now.Sub(*state.ConfirmedAt) < topic.backdateTolerance()
	return !isRecent && hasGrown(state, topic)
}

// backdate starts the window of the rows that may have been sent since the database last looked at
// the topic, and returns their number. In a database that was restored, such rows look new.
func backdate(ctx context.Context, db *store.Store, state store.State, topic Topic) (rows int64, err error) {
	if !mayHaveForgotten(state, topic) {
		return 0, nil
	}
	return db.Backdate(ctx, state, topic.backdateTolerance())
}

// witness is a record that a relay has stored. A partition that loses its end loses its last
// witness too, and new records at the same offsets have other keys.
type witness struct {
	partition int32
	store.Record
}

// absentWitnesses returns those witnesses that the topic no longer has. It leaves out those whose
// keys may have expired at the time now.
func absentWitnesses(ctx context.Context, cluster Cluster, topic Topic, now time.Time, witnesses []witness) (absent []witness, err error) {
	witnesses = slices.DeleteFunc(witnesses, func(w witness) bool { return now.Sub(w.Time) >= topic.AgeMax() })

	queries := make([]adminclient.KeyQuery, len(witnesses))
	for i, w := range witnesses {
		queries[i] = adminclient.KeyQuery{Key: w.IdempotencyKey, Partition: w.partition}
	}
	offsets, err := cluster.FindKeys(ctx, topic.Name, queries)

	for i, offset := range offsets {
		if offset != witnesses[i].Offset {
			absent = append(absent, witnesses[i])
		}
	}
	return absent, err
}

// lossError says that a topic has less than the database remembers.
type lossError struct {
	number     int
	partitions []store.Partition // for store.Fault
}

func (e lossError) Error() string {
	return fmt.Sprintf("partition %d has lost records or their idempotency keys, as after an accepted loss, a lost majority "+
		"or a return to disk snapshots; it needs `oncemq outbox resend --since TIME` with a time before the loss, as \"Resend after a restore\" in the manual describes", e.number)
}

// checkForLoss returns a lossError if the topic has less than the database remembers. state must have
// been read before topic. Unless thorough is set, a partition that ends with the offset of its last
// record is taken to have that record.
func checkForLoss(ctx context.Context, cluster Cluster, state store.State, topic Topic, thorough bool) error {
	// Before the first check, a loss is one that the operator has dealt with.
	if state.Partitions == nil {
		return nil
	}

	known := slices.Clone(state.Partitions)
	var witnesses []witness
	for number, found := range topic.Partitions {
		if number == len(known) {
			known = append(known, store.Partition{})
		}

		last, hasLast := state.LastRecords[int32(number)]
		switch {
		case found.End < known[number].End, found.LostUntil > known[number].LostUntil, hasLast && found.End <= last.Offset:
			known[number].Incomplete = true
		case hasLast && (thorough || found.End > last.Offset+1):
			witnesses = append(witnesses, witness{partition: int32(number), Record: last})
		}
	}

	absent, err := absentWitnesses(ctx, cluster, topic, state.Now, witnesses)
	for _, w := range absent {
		known[w.partition].Incomplete = true
	}

	// A partition that is not listed is not marked, because the metadata may only be stale.
	for number, partition := range known {
		if partition.Incomplete || number >= len(topic.Partitions) {
			return lossError{number: number, partitions: known}
		}
	}
	for number := range state.LastRecords {
		if int(number) >= len(topic.Partitions) {
			return lossError{number: int(number)}
		}
	}
	return err
}

// chain follows the offsets of the records that a worker stores. Each record replaces its
// partition's last one in the database, which is safe only if that one is still there. The next
// offset shows that, and so does a higher one that comes too soon for a loss. Otherwise the last record
// must be looked up.
type chain struct {
	epoch   int64
	last    map[int32]link
	changed store.Records // since the last take
	breaks  map[witness]bool
}

// link is a record, and the relay's time before it was sent. That is zero if it is unknown.
type link struct {
	store.Record
	sent time.Time
}

// continueFrom adds the records of a check, which may be older or newer than the worker's own.
func (c *chain) continueFrom(state store.State) {
	if c.last == nil || c.epoch != state.Epoch {
		*c = chain{epoch: state.Epoch, last: map[int32]link{}, changed: store.Records{}, breaks: map[witness]bool{}}
	}

	for partition, record := range state.LastRecords {
		if own, found := c.last[partition]; !found || record.Offset > own.Offset {
			c.last[partition] = link{Record: record}
		}
	}
}

// add appends a record that was acknowledged before the time now.
func (c *chain) add(partition int32, next link, now time.Time) {
	last, found := c.last[partition]
	if found && next.Offset != last.Offset+1 && (next.Offset <= last.Offset || hasPassed(last.sent.Add(lossTimeMin), now)) {
		c.breaks[witness{partition: partition, Record: last.Record}] = true
	}

	if !found || next.Offset > last.Offset {
		c.last[partition] = next
		c.changed[partition] = next.Record
	}
}

// take returns the new last records, and the witnesses that must be found before those are stored.
func (c *chain) take() (store.Records, []witness) {
	changed, breaks := c.changed, slices.Collect(maps.Keys(c.breaks))
	c.changed = store.Records{}
	clear(c.breaks)
	return changed, breaks
}
