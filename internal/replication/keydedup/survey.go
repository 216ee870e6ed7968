package keydedup

import (
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// FindApplied returns the offset at which a replica's applied state holds each idempotency key, or
// NoOffset. Unlike an Inquiry it needs no leader. onLoop calls read on the loop goroutine, and
// waits for it.
func FindApplied(keys [][]byte, onLoop func(read func(*State)) error) ([]batch.Offset, error) {
	offsets := slices.Repeat([]batch.Offset{NoOffset}, len(keys))

	var scheme *keyrules.Scheme
	var index *keyindex.Index
	err := onLoop(func(k *State) {
		if scheme = k.Applied().Scheme(); scheme != nil {
			index = k.index
		}
	})
	if err != nil || scheme == nil {
		return offsets, err
	}

	// The runs are on disk, so they are searched outside the loop goroutine.
	lookup, fingerprints := index.NewLookup(), scheme.Fingerprints(keys)
	defer lookup.Close()
	if err := lookup.Run(fingerprints); err != nil {
		return nil, err
	}

	var outdated error
	err = onLoop(func(k *State) {
		if k.index != index || !scheme.Equal(k.applied.Scheme()) {
			outdated = ErrSource
			return
		}
		for i, fp := range fingerprints {
			if row, found := lookup.Find(i, fp); found {
				offsets[i] = row.Offset
			}
		}
	})
	if err != nil {
		return nil, err
	}
	return offsets, outdated
}
