package share

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// This file has the terms of ordered queues, which deliver only each key's head: its oldest unfinished
// record in the partition. docs/design/ordered-queues.md explains them.

// Secret keys the hashes of a group's record keys in one partition. The zero value means that the
// group is not ordered there.
type Secret [16]byte

// Exists reports whether s is not zero.
func (s Secret) Exists() bool { return s != Secret{} }

// KeyHash stands for a record key. Keys with the same hash take turns as if they were one key.
type KeyHash uint64

// NoKey is the hash of a null key. Such records have no order among each other.
const NoKey KeyHash = 0

// KeyHasher computes the hashes under one Secret. It is not safe for concurrent use.
type KeyHasher struct {
	mac hash.Hash
	sum [sha256.Size]byte
}

// Hasher returns a new KeyHasher.
func (s Secret) Hasher() *KeyHasher { return &KeyHasher{mac: hmac.New(sha256.New, s[:])} }

// Hash returns the hash of a record key, which is NoKey only if the key is nil. Hashes are stored, so
// this function never changes.
func (h *KeyHasher) Hash(key []byte) KeyHash {
	if key == nil {
		return NoKey
	}

	h.mac.Reset()
	h.mac.Write(key)
	return max(KeyHash(binary.BigEndian.Uint64(h.mac.Sum(h.sum[:0]))), NoKey+1)
}

// Head identifies one failure of a key's head.
type Head struct {
	Offset batch.Offset
	// Retries is how often an operator had reopened the record before that failure.
	Retries uint32
}

// Hold describes a held key, whose head has failed and waits for an operator.
type Hold struct {
	Head
	// Attempts is the number of deliveries since the head was last reopened.
	Attempts DeliveryCount
	// Waiting counts the key's later records that the leader has read. It may include deleted ones.
	Waiting int64
}

// Holds is a page of a group's held keys in one partition.
type Holds struct {
	// ID is zero if the partition has no state for the group.
	ID StateID
	// Keys ascend by offset. More means that further ones follow.
	Keys []Hold
	More bool
}

// HoldsMax limits the keys of one Holds, and the heads of one Resolution.
const HoldsMax = 1000

// Resolution is an operator's decision about held keys. It applies to each head that is held under
// this state ID with the same Retries, so repeating it changes nothing.
type Resolution struct {
	Group string
	ID    StateID
	Heads []Head
	// Skip finishes the heads. Otherwise they are reopened, and get all their attempts again.
	Skip bool
}

// Resolved is what a Resolution has done with one head. The numbers are sent between nodes.
type Resolved uint8

// The values of Resolved.
const (
	// NotHeld means that the record is not held under that state ID with those Retries.
	NotHeld Resolved = iota
	// Applied means that the decision is committed.
	Applied
	// AwaitsDeadLetter means that the record will be held once the leader has noted its dead letter.
	AwaitsDeadLetter
)

// ErrTooManyHeads rejects a Resolution with more than HoldsMax heads.
var ErrTooManyHeads = errors.New("too many held keys in one request")
