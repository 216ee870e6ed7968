package keyrules

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// NoOffset is the response to a batch of duplicates whose originals are not consecutive.
const NoOffset = dedupe.NoOffset

// The reasons to reject a batch. The errors that wrap them are meant for the client.
var (
	// ErrMissingKey comes from dedup.missing=reject (INVALID_RECORD, 87).
	ErrMissingKey = errors.New("record has no idempotency key")
	// ErrConflict comes from dedup.conflict=reject (INVALID_RECORD, 87).
	ErrConflict = errors.New("idempotency key was used with another record key or value")
	// ErrTooManyKeys means that a batch can only succeed in parts (MESSAGE_TOO_LARGE, 10).
	ErrTooManyKeys = errors.New("batch has too many idempotency keys")
	// ErrFull is retriable: keys must age before they make room (NOT_ENOUGH_REPLICAS, 19).
	ErrFull = errors.New("partition is at dedup.keys.max")
)

// ErrKeyTooLong is what a TooLongError wraps (INVALID_RECORD, 87).
var ErrKeyTooLong = errors.New("idempotency key is too long")

// TooLongError names the first record of a batch whose key exceeds TopicKeyBytesMax.
type TooLongError struct {
	Delta int32
	bytes int
}

func (e *TooLongError) Error() string {
	return fmt.Sprintf("%v: that of record %d has %d bytes, and dedup.scope=topic allows %d",
		ErrKeyTooLong, e.Delta, e.bytes, TopicKeyBytesMax)
}

func (e *TooLongError) Unwrap() error { return ErrKeyTooLong }

// MissingError names the first record of a batch that has no idempotency key.
type MissingError struct {
	Delta   int32
	records int32
	lack    string
}

func (e *MissingError) Error() string {
	return fmt.Sprintf("%v: record %d of %d has %s, and dedup.missing=reject", ErrMissingKey, e.Delta, e.records, e.lack)
}

func (e *MissingError) Unwrap() error { return ErrMissingKey }

// Outcome says what is stored for a batch. The zero value is invalid.
type Outcome uint8

// The outcomes.
const (
	// AllNew: the batch is stored unchanged.
	AllNew Outcome = iota + 1
	// Mixed: the batch is stored without its duplicates, which leave offset gaps.
	Mixed
	// DuplicatesOnly: a Duplicates frame is stored, which takes no offset.
	DuplicatesOnly
)

// Verdict is the result of checking the keys of a batch.
type Verdict struct {
	Outcome Outcome
	// Added holds the keys of the records to store. It may alias Keys.List.
	Added []Key
	// Dropped holds the offset deltas of the duplicates, ascending.
	Dropped []int32
	// Originals holds each duplicate's original. Its offset is -1 if that is in the same batch.
	Originals []wire.Original
	// Conflicting is the part of Dropped that Conflicts counts.
	Conflicting []int32
	// Conflicts counts the duplicates that differ from their originals. FirstConflict is the offset
	// delta of the first, and ConflictWith its original.
	Conflicts, FirstConflict int32
	ConflictWith             wire.Original
	// Response is the base offset to report for DuplicatesOnly: that of the first original if the
	// originals are in this partition, consecutive and in order, and else NoOffset.
	Response batch.Offset
}

// NeedsFrame reports whether the batch needs a keys frame or a Duplicates frame.
func (v *Verdict) NeedsFrame() bool { return v.Outcome != AllNew || len(v.Added) > 0 }

// Decide finds the duplicates of a batch. k must come from the state's scheme. lookup returns the
// newest stored or proposed row with the fingerprint of k.List[i]; it is called at most once for
// each distinct fingerprint. For the keys that the partition lacks, elsewhere, unless it is nil,
// returns a record in another partition. Decide changes no state.
//
// The error wraps ErrMissingKey, ErrKeyTooLong, ErrTooManyKeys or ErrConflict. With the last, the
// verdict is complete.
func (s *State) Decide(
	k *Keys,
	lookup func(i int, fp keyindex.Fingerprint) (keyindex.Row, bool),
	elsewhere func(Key) (wire.Original, bool),
) (Verdict, error) {
	invariant.Check(k.From(s.Scheme()), "decide on keys from another scheme")
	settings := &s.last.Settings

	if err := k.CheckLimits(); err != nil {
		return Verdict{}, err
	}
	if k.Missing > 0 && settings.Missing == MissingReject {
		return Verdict{}, &MissingError{Delta: k.firstMissing, records: k.Records, lack: settings.lack(k.firstHeaders)}
	}

	v := s.findDuplicates(k, lookup, elsewhere)
	if v.Conflicts == 0 || settings.Conflict != ConflictReject {
		return v, nil
	}

	original := "an earlier record of the batch"
	if v.ConflictWith.Offset >= 0 {
		original = fmt.Sprintf("the record at offset %d", v.ConflictWith.Offset)
	}
	if v.ConflictWith.Partition != wire.SamePartition {
		original += fmt.Sprintf(" of partition %d", v.ConflictWith.Partition)
	}
	return v, fmt.Errorf("%w: record %d of %d differs from %s, and dedup.conflict=reject",
		ErrConflict, v.FirstConflict, k.Records, original)
}

// CheckLimits returns an error that wraps ErrKeyTooLong or ErrTooManyKeys if k lacks the batch's
// keys because they exceed a limit.
func (k *Keys) CheckLimits() error {
	switch {
	case k.tooLong != nil:
		return k.tooLong
	case k.TooMany && k.scheme.topicScope:
		return fmt.Errorf("%w: expected at most %d, with %d bytes together: send smaller batches",
			ErrTooManyKeys, MaxKeysPerBatch, RawBytesPerBatchMax)
	case k.TooMany:
		return fmt.Errorf("%w: expected at most %d: send smaller batches", ErrTooManyKeys, MaxKeysPerBatch)
	}
	return nil
}

// lack describes a record without an idempotency key.
func (s *Settings) lack(headers string) string {
	switch s.By {
	case ByHeader:
		return fmt.Sprintf("no value in a header %q (its headers: %s)", s.Header, cmp.Or(headers, "none"))
	case ByKey:
		return "no record key"
	default:
		return "neither a record key nor a value"
	}
}

// findDuplicates looks for each key's original: in this partition, in another one, or else earlier
// in the batch.
func (s *State) findDuplicates(
	k *Keys, lookup func(int, keyindex.Fingerprint) (keyindex.Row, bool), elsewhere func(Key) (wire.Original, bool),
) Verdict {
	v := Verdict{Outcome: AllNew, Added: k.List}

	// originals holds the row that the repeats of each first key are compared with. Its offset is
	// -1 if the first key is new, because the batch has no offset yet.
	var originals []keyindex.Row
	if k.firsts != nil {
		originals = make([]keyindex.Row, len(k.List))
	}

	for i := range k.List {
		key := &k.List[i]

		var original keyindex.Row
		duplicate := true
		if k.firsts != nil && int(k.firsts[i]) != i {
			original = originals[k.firsts[i]] // an earlier record of the batch has the same key
		} else {
			// A row below the key floor no longer counts, although no merge has deleted it yet.
			original, duplicate = lookup(i, key.Fingerprint)
			if !duplicate || original.Offset < s.last.Floor {
				original = keyindex.Row{Offset: -1, Checksum: key.Checksum}
				duplicate = false
			}
		}
		if originals != nil {
			originals[i] = original
		}

		// Other partitions matter only for a key that this one does not hold.
		holder := wire.Original{
			Partition: wire.SamePartition,
			Offset:    original.Offset,
			Conflict:  !key.Matches(original.Checksum),
		}
		if original.Offset < 0 && elsewhere != nil {
			if other, held := elsewhere(*key); held {
				holder = other
				duplicate = true
			}
		}

		switch {
		case duplicate:
			v.drop(k, i, holder)
		case v.Outcome == Mixed: // before the first duplicate, Added is still the whole list
			v.Added = append(v.Added, *key)
		}
	}

	// A record without a key is never dropped, so this compares with all records.
	if len(v.Dropped) == int(k.Records) {
		v.Outcome = DuplicatesOnly
	} else {
		v.Response = 0
	}
	return v
}

// drop adds k.List[i] to the duplicates.
func (v *Verdict) drop(k *Keys, i int, original wire.Original) {
	key := &k.List[i]

	if v.Outcome == AllNew {
		v.Outcome = Mixed
		v.Added = slices.Clip(k.List[:i]) // so that an append does not overwrite k.List
		v.Response = original.Offset
	}

	// A client adds each record's index to the base offset. That must give the record's original,
	// or else a negative offset.
	if original.Partition != wire.SamePartition || original.Offset != v.Response+batch.Offset(key.Delta) {
		v.Response = NoOffset
	}

	v.Dropped = append(v.Dropped, key.Delta)
	v.Originals = append(v.Originals, original)
	if original.Conflict {
		v.Conflicting = append(v.Conflicting, key.Delta)
		v.Conflicts++
		if v.Conflicts == 1 {
			v.FirstConflict = key.Delta
			v.ConflictWith = original
		}
	}
}
