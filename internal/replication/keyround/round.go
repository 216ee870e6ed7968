package keyround

import (
	"slices"

	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// Round is one attempt to get the other partitions' consent to a set of keys. The leader calls Add
// for all of them. It then sends what Next returns and passes each partition's reply to Record,
// until Next returns nothing. A nil Round supports Contest, State and Holder, and has no keys.
type Round struct {
	positions map[keyindex.Fingerprint]int32 // in keys and outcomes
	keys      [][]byte
	outcomes  []outcome
	// holders has the partitions that hold a key. There are several only after a change of the
	// scope or a loss of records.
	holders map[keyindex.Fingerprint][]keyrules.Holder
	// The latest query has keys[start:end].
	start, end int
}

type outcome struct {
	fingerprint keyindex.Fingerprint
	state       State
	partition   int32 // the one that has caused the state
}

// New returns an empty round with room for this many keys.
func New(keys int) *Round {
	return &Round{positions: make(map[keyindex.Fingerprint]int32, keys), keys: make([][]byte, 0, keys), outcomes: make([]outcome, 0, keys)}
}

// Add records the intent to store a key, which it retains. Adding a key again has no effect.
func (r *Round) Add(fp keyindex.Fingerprint, key []byte) {
	if _, added := r.positions[fp]; !added {
		r.positions[fp] = int32(len(r.keys))
		r.keys, r.outcomes = append(r.keys, key), append(r.outcomes, outcome{fingerprint: fp})
	}
}

// Next returns the keys of the next query, or none if all have been sent.
func (r *Round) Next() [][]byte {
	r.start = r.end
	for bytes := 0; r.end < min(len(r.keys), r.start+QueryKeysMax); r.end++ {
		if bytes += len(r.keys[r.end]); bytes > QueryBytesMax {
			break
		}
	}
	return r.keys[r.start:r.end:r.end]
}

// Record takes a partition's reply to the latest query. Its findings must name keys of that query.
func (r *Round) Record(partition int32, reply Reply) {
	if !reply.OK {
		r.raiseAll(partition, Busy)
	}
	for _, f := range reply.Findings {
		o := &r.outcomes[r.start:r.end][f.Key]
		o.raise(partition, f.State)
		if f.State != Stored {
			continue
		}
		if r.holders == nil {
			r.holders = make(map[keyindex.Fingerprint][]keyrules.Holder)
		}
		r.holders[o.fingerprint] = append(r.holders[o.fingerprint], keyrules.Holder{Partition: partition, Offset: f.Offset, CRC: f.CRC})
	}
}

// LeaveOut records that the latest query is not sent to a partition, because that is unavailable.
func (r *Round) LeaveOut(partition int32) { r.raiseAll(partition, Unavailable) }

func (r *Round) raiseAll(partition int32, state State) {
	for i := r.start; i < r.end; i++ {
		r.outcomes[i].raise(partition, state)
	}
}

func (o *outcome) raise(partition int32, state State) {
	if state > o.state {
		o.state, o.partition = state, partition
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

// Contest returns the reply of the round's partition, own, to another one that wants to store a key.
// own must neither hold the key nor have proposed it. If both intend to store it, the lower one wins.
func (r *Round) Contest(fp keyindex.Fingerprint, own, other int32) State {
	o := r.find(fp)
	switch {
	case o == nil || o.state != Free:
	case own < other:
		return Busy
	default:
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

// Holder returns another partition that has stored the key, preferably with the same payload.
func (r *Round) Holder(key keyrules.Key) (keyrules.Holder, bool) {
	if r == nil || r.holders[key.Fingerprint] == nil {
		return keyrules.Holder{}, false
	}
	holders := r.holders[key.Fingerprint]
	return holders[max(slices.IndexFunc(holders, func(h keyrules.Holder) bool { return h.CRC == key.CRC }), 0)], true
}
