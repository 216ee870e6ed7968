package txnrules

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security"
)

// Record is a record of __transaction_state. A nil Value is a tombstone. docs/design/formats.md
// describes the bytes.
type Record struct{ Key, Value []byte }

const (
	// The types, one of which starts a key.
	idType, markType = 1100, 1101
	// valueVersion starts every value.
	valueVersion = 0
	// The flags of an ID's value.
	flagInitialized, flagOngoing, flagLast = 1, 2, 4

	// participantBytes is the size of a participant, and fixedBytes about that of a record without
	// its strings and participants.
	participantBytes, fixedBytes = 20, 100
)

func markKey() []byte { return kbin.AppendInt16(nil, markType) }

func (k evictionMark) record() Record {
	if !k.exists() {
		return Record{Key: markKey()}
	}
	return Record{Key: markKey(), Value: kbin.AppendInt64(kbin.AppendInt16(nil, valueVersion), int64(k.at))}
}

// decode sets k to the value of a record, unless that is malformed.
func (k *evictionMark) decode(value []byte) error {
	b := fields.NewReader(value)
	b.Int16() // the comparison checks the version
	read := evictionMark{at: Timestamp(b.Int64())}
	if value != nil && (!read.exists() || !bytes.Equal(read.record().Value, value)) {
		return errors.New("malformed eviction mark")
	}

	*k = read
	return nil
}

func idKey(id string) []byte {
	return kbin.AppendString(kbin.AppendInt16(make([]byte, 0, 4+len(id)), idType), id)
}

func (e *entry) recordBytes() int64 {
	n := fixedBytes + len(e.id) + len(e.owner)
	if e.ongoing != nil {
		n += participantBytes * len(e.ongoing.participants)
	}
	if e.last != nil {
		n += participantBytes * len(e.last.participants)
	}
	return int64(n)
}

func (e *entry) record() Record {
	return Record{Key: idKey(e.id), Value: e.appendTo(make([]byte, 0, e.recordBytes()))}
}

func (s *stored) appendTo(b []byte) []byte {
	var flags int8
	if s.initialized {
		flags |= flagInitialized
	}
	if s.ongoing != nil {
		flags |= flagOngoing
	}
	if s.last != nil {
		flags |= flagLast
	}

	b = kbin.AppendInt16(b, valueVersion)
	b = kbin.AppendInt8(b, flags)
	b = appendPair(b, s.pair)
	b = appendPair(b, s.previous)
	b = kbin.AppendInt32(b, int32(min(s.timeout.Milliseconds(), math.MaxInt32)))
	b = kbin.AppendCompactString(b, string(s.owner))
	b = kbin.AppendUint32(b, uint32(s.issuedIn))
	b = kbin.AppendInt64(b, int64(s.changed))

	if s.ongoing != nil {
		b = s.ongoing.appendTo(b)
	}
	if s.last != nil {
		b = s.last.appendTo(b)
		b = appendPair(b, s.last.pair)
		b = kbin.AppendInt8(b, int8(s.last.verdict))
	}
	return b
}

func appendPair(b []byte, p txn.Pair) []byte {
	b = kbin.AppendInt64(b, int64(p.ID))
	return kbin.AppendInt16(b, int16(p.Epoch))
}

func (t *transaction) appendTo(b []byte) []byte {
	b = kbin.AppendInt64(b, int64(t.number))
	b = kbin.AppendInt64(b, int64(t.started))

	b = kbin.AppendCompactArrayLen(b, len(t.participants))
	for _, p := range t.participants {
		b = kbin.AppendUuid(b, p.Topic)
		b = kbin.AppendInt32(b, p.Partition)
	}
	return b
}

// decode returns the ID of a record and its state, which is nil for a tombstone. It accepts only
// what appendTo writes for a state that the rules can reach.
func decode(r Record) (id string, _ *stored, _ error) {
	key := fields.NewReader(r.Key)
	if kind := key.Int16(); kind != idType {
		return "", nil, fmt.Errorf("unsupported record type %d", kind)
	}
	id = key.String()
	if !key.Done() || id == "" {
		return "", nil, errors.New("malformed key of a transactional ID")
	}
	if r.Value == nil {
		return id, nil, nil
	}

	b := fields.NewReader(r.Value)
	if version := b.Int16(); version != valueVersion {
		return "", nil, fmt.Errorf("transactional ID %.100q: unsupported record value version %d", id, version)
	}

	flags := b.Int8()
	s := &stored{
		initialized: flags&flagInitialized != 0,
		pair:        readPair(b),
		previous:    readPair(b),
		timeout:     time.Duration(b.Int32()) * time.Millisecond,
		owner:       security.Principal(b.CompactString()),
		issuedIn:    batch.Term(b.Uint32()),
		changed:     Timestamp(b.Int64()),
	}
	if flags&flagOngoing != 0 {
		s.ongoing = &ongoing{transaction: readTransaction(b)}
	}
	if flags&flagLast != 0 {
		s.last = &ended{transaction: readTransaction(b), pair: readPair(b), verdict: Verdict(b.Int8())}
	}

	// Encoding it again reveals missing and trailing bytes, unknown flags and null values.
	if !s.valid() || !bytes.Equal(s.appendTo(make([]byte, 0, len(r.Value))), r.Value) {
		return "", nil, fmt.Errorf("transactional ID %.100q: malformed record value", id)
	}
	return id, s, nil
}

func readPair(b *fields.Reader) txn.Pair {
	return txn.Pair{ID: batch.ProducerID(b.Int64()), Epoch: batch.Epoch(b.Int16())}
}

func readTransaction(b *fields.Reader) transaction {
	t := transaction{number: txn.Number(b.Int64()), started: Timestamp(b.Int64())}
	for n := b.CompactArrayLen(); n > 0 && b.Ok(); n-- {
		t.participants = append(t.participants, txn.Participant{Topic: b.Uuid(), Partition: b.Int32()})
	}
	return t
}

func (s *stored) valid() bool {
	if s.pair.ID < 0 || s.pair.Epoch < 0 || s.timeout <= 0 {
		return false
	}

	if t := s.ongoing; t != nil {
		if !t.valid() || t.number == 0 {
			return false
		}
		// A transaction begins only with an epoch that a client has, and clears the previous pair.
		if s.pair.Epoch > epochMax || s.previous != txn.NoPair {
			return false
		}
	}

	if t := s.last; t != nil {
		if !t.valid() || t.verdict < Committed || t.verdict > TimedOut {
			return false
		}
		// Only an empty transaction has no number.
		if t.number == 0 && len(t.participants) > 0 {
			return false
		}
	}

	return s.ongoing == nil || s.last == nil || s.ongoing.number != s.last.number
}

func (t *transaction) valid() bool {
	for i := 1; i < len(t.participants); i++ {
		if compareParticipants(t.participants[i-1], t.participants[i]) >= 0 {
			return false
		}
	}
	return len(t.participants) <= txn.ParticipantsMax
}
