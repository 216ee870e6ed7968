package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// A recovery commits a survivor's whole log, without a key round. Suppose that the leader of
// partition 0 stores a payment and crashes before it replicates it. The other nodes go on without the
// payment, so they store its resend in partition 1. If they are then lost and the old leader
// survives, the topic has the payment twice.
//
// The recovery lists such records, and does not remove them. The survivor cannot tell them from
// acknowledged ones whose keys have expired since, and removing one would cut off all that follows.

const (
	// unappliedKeysMax limits the keys that a plan reads from the logs of one topic.
	unappliedKeysMax = 1 << 18
	// keyCheckTimeout limits the search in all topics, so that a slow disk cannot prevent a recovery.
	keyCheckTimeout = 5 * time.Second
)

var (
	errNoRunningReplica = errors.New("the replica that goes on is offline")
	errTooManyKeys      = errors.New("too many records are not known to be committed")
)

// place is where a topic has a record.
type place struct {
	partition int32
	offset    batch.Offset
}

func (p place) compare(q place) int {
	return cmp.Or(cmp.Compare(p.partition, q.partition), cmp.Compare(p.offset, q.offset))
}

// findDuplicateKeys sets r.duplicates, and r.keysUnchecked for the topics that it cannot search.
func (a *Admin) findDuplicateKeys(ctx context.Context, r *recovery) {
	ctx, cancel := context.WithTimeout(ctx, keyCheckTimeout)
	defer cancel()

	defaults := settings.Defaults() // the settings of idempotency keys exist only per topic
	for _, t := range r.View.All() {
		if !defaults.ForTopic(t.Settings).Keys.AcrossPartitions() {
			continue
		}
		s := keySearch{caller: a.node, topic: t, partitions: r.futuresOf(t), places: map[string][]place{}}
		forced := s.forcedRecords()
		if len(forced) == 0 || len(t.Partitions) == 1 {
			continue
		}

		err := s.run(ctx)
		r.duplicates = append(r.duplicates, s.duplicates()...)
		if err == nil && len(r.duplicates) > adminapi.ListedMax {
			err = errTooManyKeys
		}
		if err != nil {
			a.node.Events().Warn("failed to check the idempotency keys that a recovery commits", "topic", t.Name, "error", err)
			r.keysUnchecked = append(r.keysUnchecked, forced...)
		}
	}
}

// keySearch compares the keys that a recovery commits in one topic with those of its other
// partitions.
type keySearch struct {
	caller     peercall.Caller
	topic      *metadata.Topic
	partitions []future
	// forcedKeys are the distinct keys of the forced records, and places all records that have them.
	forcedKeys [][]byte
	places     map[string][]place
}

// forcedRecords returns the records that the recovery commits, of which nobody knows whether they
// were committed before.
func (s *keySearch) forcedRecords() (records []adminapi.RecordsFrom) {
	for i, p := range s.partitions {
		if p.forced && (p.replica.Offline || p.replica.HighWatermark < p.replica.Next) {
			records = append(records, adminapi.RecordsFrom{Topic: s.topic.Name, Partition: int32(i), Offset: int64(p.replica.HighWatermark)})
		}
	}
	return records
}

// run fills s.places. After an error it has what the other partitions have reported.
func (s *keySearch) run(ctx context.Context) error {
	var errs []error
	each := func(include func(future) bool, ask func(context.Context, int32) error) {
		for i, p := range s.partitions {
			if p.replica.ID != 0 && !p.replica.Offline && include(p) {
				errs = append(errs, ask(ctx, int32(i)))
			}
		}
	}

	// The applied keys come last, because a running partition applies more of its log meanwhile.
	each(func(p future) bool { return p.forced }, s.readUnapplied)
	each(func(p future) bool { return !p.forced }, s.readUnapplied)
	each(func(future) bool { return true }, s.findApplied)

	if slices.ContainsFunc(s.partitions, func(p future) bool { return p.replica.Offline }) {
		return errNoRunningReplica
	}
	return cmp.Or(errs...)
}

// readUnapplied notes the keys at the end of a partition's log. Only a forced one adds new keys.
func (s *keySearch) readUnapplied(ctx context.Context, partition int32) error {
	p := s.partitions[partition]
	request := survey.UnappliedKeysRequest{PartitionID: metadata.PartitionID{Topic: s.topic.ID, Partition: partition}}
	for len(s.forcedKeys) <= unappliedKeysMax {
		keys, err := peercall.Ask[[]survey.Key](ctx, s.caller, p.replica.ID.Node(), peercall.UnappliedKeys, request)
		if err != nil {
			return err
		}

		for _, k := range keys {
			isNew := s.places[string(k.Key)] == nil
			if isNew && p.forced {
				s.forcedKeys = append(s.forcedKeys, k.Key)
			}
			if !isNew || p.forced {
				s.note(k.Key, place{partition, k.Offset})
			}
			request.From = k.Offset + 1
		}
		if len(keys) < survey.KeysMax {
			return nil
		}
	}
	return errTooManyKeys
}

// findApplied notes the forced keys that a partition has applied.
func (s *keySearch) findApplied(ctx context.Context, partition int32) error {
	node := s.partitions[partition].replica.ID.Node()
	for keys := range slices.Chunk(s.forcedKeys, survey.KeysMax) {
		request := survey.AppliedKeysRequest{PartitionID: metadata.PartitionID{Topic: s.topic.ID, Partition: partition}, Keys: keys}
		offsets, err := peercall.Ask[[]batch.Offset](ctx, s.caller, node, peercall.AppliedKeys, request)
		if err != nil || len(offsets) != len(keys) {
			return cmp.Or(err, peercall.ErrMalformed)
		}

		for i, offset := range offsets {
			if offset >= 0 {
				s.note(keys[i], place{partition, offset})
			}
		}
	}
	return nil
}

func (s *keySearch) note(key []byte, p place) {
	if known := s.places[string(key)]; !slices.Contains(known, p) {
		s.places[string(key)] = append(known, p)
	}
}

// duplicates pairs the first forced record of each key with its copies in other partitions. Within
// one partition a key repeats only after it has expired.
func (s *keySearch) duplicates() (pairs []adminapi.DuplicateKey) {
	for _, key := range s.forcedKeys {
		forced, copies := s.places[string(key)][0], s.places[string(key)][1:]
		slices.SortFunc(copies, place.compare) // so that the plan's ID does not depend on timing

		for _, c := range copies {
			if c.partition != forced.partition {
				pairs = append(pairs, adminapi.DuplicateKey{
					Topic: s.topic.Name, Partition: forced.partition, Offset: int64(forced.offset),
					OtherPartition: c.partition, OtherOffset: int64(c.offset),
				})
			}
		}
	}
	return pairs
}
