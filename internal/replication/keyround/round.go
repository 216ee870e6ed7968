package keyround

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// Round is one attempt to learn from the other partitions that a set of keys is free. The leader
// calls Add for all of them. It then sends what Next returns and passes each partition's reply to
// Record, until Next returns nothing. A nil Round has no keys, and supports the methods that read
// the result.
type Round struct {
	positions    map[keyindex.Fingerprint]int32 // in keys, fingerprints and outcomes
	keys         [][]byte
	fingerprints []keyindex.Fingerprint
	outcomes     []outcome
	// holders has the partitions that hold a key. There are several only after a change of the
	// scope or a loss of records.
	holders map[keyindex.Fingerprint][]holder
	// secrets has the Reply.ChecksumSecret of those among them that have sent one.
	secrets map[int32]keyrules.Secret
	// The latest query has keys[start:end].
	start, end int
}

// holder is the record with which another partition has stored a key.
type holder struct {
	partition int32
	offset    batch.Offset
	checksum  uint32
}

type outcome struct {
	state     State
	partition int32 // the one that has caused the state
}

// New returns an empty round with room for this many keys.
func New(keys int) *Round {
	return &Round{
		positions:    make(map[keyindex.Fingerprint]int32, keys),
		keys:         make([][]byte, 0, keys),
		fingerprints: make([]keyindex.Fingerprint, 0, keys),
		outcomes:     make([]outcome, 0, keys),
	}
}

// Add records the intent to store a key, which it retains. Adding a key again has no effect.
func (r *Round) Add(fp keyindex.Fingerprint, key []byte) {
	if _, added := r.positions[fp]; !added {
		r.positions[fp] = int32(len(r.keys))
		r.keys = append(r.keys, key)
		r.fingerprints = append(r.fingerprints, fp)
		r.outcomes = append(r.outcomes, outcome{})
	}
}

// Next returns the keys of the next query and their fingerprints, or none if all have been sent.
func (r *Round) Next() ([][]byte, []keyindex.Fingerprint) {
	r.start = r.end
	limit := min(len(r.keys), r.start+QueryKeysMax)

	for bytes := 0; r.end < limit; r.end++ {
		bytes += len(r.keys[r.end])
		if bytes > QueryBytesMax {
			break
		}
	}
	return r.keys[r.start:r.end:r.end], r.fingerprints[r.start:r.end:r.end]
}

// Record takes a partition's reply to the latest query. Its findings must name keys of that query.
func (r *Round) Record(partition int32, reply Reply) {
	// A partition that has not replied may hold any of the keys.
	if !reply.OK {
		r.raiseAll(partition, Busy)
	}

	for _, f := range reply.Findings {
		r.outcomes[r.start:r.end][f.Key].raise(partition, f.State)
		if f.State != Stored {
			continue
		}

		if r.holders == nil {
			r.holders = make(map[keyindex.Fingerprint][]holder)
		}
		fp := r.fingerprints[r.start:r.end][f.Key]
		r.holders[fp] = append(r.holders[fp], holder{
			partition: partition,
			offset:    f.Offset,
			checksum:  f.Checksum,
		})
	}

	if reply.ChecksumSecret != (keyrules.Secret{}) {
		if r.secrets == nil {
			r.secrets = make(map[int32]keyrules.Secret)
		}
		r.secrets[partition] = reply.ChecksumSecret
	}
}

// LeaveOut records that the latest query is not sent to a partition, because that is unavailable.
func (r *Round) LeaveOut(partition int32) { r.raiseAll(partition, Unavailable) }

func (r *Round) raiseAll(partition int32, state State) {
	for i := r.start; i < r.end; i++ {
		r.outcomes[i].raise(partition, state)
	}
}

// raise keeps the higher state, so that a key stays Free only while no partition objects.
func (o *outcome) raise(partition int32, state State) {
	if state > o.state {
		o.state = state
		o.partition = partition
	}
}

func (r *Round) find(fp keyindex.Fingerprint) *outcome {
	if r == nil {
		return nil
	}
	if i, ok := r.positions[fp]; ok {
		return &r.outcomes[i]
	}
	return nil
}

// Has reports whether a key was added.
func (r *Round) Has(fp keyindex.Fingerprint) bool { return r.find(fp) != nil }

// Contest returns the reply of the round's partition, own, to another one that wants to store a
// key. own must neither hold the key nor have proposed it. If both intend to store it, the lower
// one wins.
func (r *Round) Contest(fp keyindex.Fingerprint, own, other int32) State {
	o := r.find(fp)
	switch {
	case o == nil || o.state != Free:
		// This round will not store the key.
	case own < other:
		return Busy
	default:
		// The intent is canceled, so this round can no longer add the key.
		o.raise(other, Busy)
	}
	return Free
}

// State returns the highest state of keys once all replies are recorded, and the partition that has
// caused it. A key without an intent is Busy, with the partition -1: it has expired or was evicted
// since the round began.
func (r *Round) State(keys []keyrules.Key) (state State, partition int32) {
	var highest outcome
	for i := range keys {
		if o := r.find(keys[i].Fingerprint); o != nil {
			highest.raise(o.partition, o.state)
		} else {
			highest.raise(-1, Busy)
		}
	}
	return highest.state, highest.partition
}

// MissingChecksums returns the checksums that Holder needs for keys and that known lacks, by
// ascending offset delta. Another partition may have another secret, and the checksum in a Key then
// says nothing about its rows.
func (r *Round) MissingChecksums(keys []keyrules.Key, known keyrules.Checksums) (missing []keyrules.ChecksumRequest) {
	if r == nil || len(r.secrets) == 0 {
		return nil
	}

	for _, key := range keys {
		for _, h := range r.holders[key.Fingerprint] {
			secret, hashed := r.secrets[h.partition]
			request := keyrules.ChecksumRequest{Secret: secret, Delta: key.Delta}
			if _, ok := known[request]; hashed && !ok && h.checksum != key.CRC {
				missing = append(missing, request)
			}
		}
	}
	return missing
}

// Holder returns the record of another partition that has stored the key, preferably with the same
// payload. known must have what MissingChecksums asks for.
func (r *Round) Holder(key keyrules.Key, known keyrules.Checksums) (wire.Original, bool) {
	if r == nil || r.holders[key.Fingerprint] == nil {
		return wire.Original{}, false
	}

	holders := r.holders[key.Fingerprint]
	for _, h := range holders {
		checksum, hashed := known[keyrules.ChecksumRequest{Secret: r.secrets[h.partition], Delta: key.Delta}]
		if h.checksum == key.CRC || hashed && h.checksum == checksum {
			return wire.Original{Partition: h.partition, Offset: h.offset}, true
		}
	}
	return wire.Original{Partition: holders[0].partition, Offset: holders[0].offset, Conflict: true}, true
}
