package keycalls

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// docs/design/formats.md has the layout of the messages.

const (
	kindQuery = 0
	kindReply = 1
)

var errMalformed = errors.New("malformed message about idempotency keys")

// envelope starts every message.
type envelope struct {
	kind           int
	sender, target int32
	call           uint64
}

type queryMessage struct {
	topic      [16]byte
	partitions []int32
	keyround.Query
}

type replyMessage struct {
	partition int32
	keyround.Reply
}

func appendNumber[N ~uint8 | ~int | ~int32 | ~uint32 | ~int64](b []byte, n N) []byte {
	return binary.AppendUvarint(b, uint64(n))
}

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

// begin returns the start of a message, with room for about size more bytes.
func (e envelope) begin(size int) []byte {
	b := make([]byte, 0, 24+size)
	b = appendNumber(b, e.kind)
	b = appendNumber(b, e.sender)
	b = appendNumber(b, e.target)
	return binary.BigEndian.AppendUint64(b, e.call)
}

func (m queryMessage) encode(e envelope) []byte {
	size := 64 + len(m.Agreement.Header) + 2*len(m.partitions) + len(m.Fingerprints)*len(keyindex.Fingerprint{})
	for _, key := range m.Keys {
		size += 2 + len(key)
	}

	b := e.begin(size)
	b = append(b, m.topic[:]...)
	b = appendNumber(b, m.From)

	b = appendNumber(b, m.Agreement.Partitions)
	b = appendNumber(b, m.Agreement.By)
	b = appendBool(b, m.Agreement.IgnoreCase)
	b = appendNumber(b, len(m.Agreement.Header))
	b = append(b, m.Agreement.Header...)

	b = appendNumber(b, len(m.partitions))
	for _, partition := range m.partitions {
		b = appendNumber(b, partition)
	}

	b = appendNumber(b, len(m.Keys))
	for _, key := range m.Keys {
		b = appendNumber(b, len(key))
		b = append(b, key...)
	}

	// A query without a term must keep the bytes of cluster version 3.
	if m.Term == 0 {
		return b
	}
	b = appendNumber(b, m.Term)
	b = binary.AppendUvarint(b, m.Revision)
	b = appendBool(b, m.Met)
	b = append(b, m.Secret[:]...)
	for i := range m.Fingerprints {
		b = append(b, m.Fingerprints[i][:]...)
	}
	return b
}

func (m replyMessage) encode(e envelope) []byte {
	b := e.begin(12 * len(m.Findings))
	b = appendNumber(b, m.partition)
	b = appendBool(b, m.OK)

	b = appendNumber(b, len(m.Findings))
	for _, f := range m.Findings {
		b = appendNumber(b, f.Key)
		b = appendNumber(b, f.State)
		if f.State == keyround.Stored {
			b = appendNumber(b, f.Offset)
			b = binary.BigEndian.AppendUint32(b, f.Checksum)
		}
	}

	// A reply without a term must keep the bytes of cluster version 3.
	if m.Term == 0 {
		return b
	}
	b = appendNumber(b, m.Term)
	b = appendBool(b, m.Unconfirmed)
	if m.ChecksumSecret != (keyrules.Secret{}) {
		b = append(b, m.ChecksumSecret[:]...)
	}
	return b
}

// decoder reads the fields of a message. Its results mean nothing once failed is set.
type decoder struct {
	rest   []byte
	failed bool
}

func (d *decoder) require(ok bool) { d.failed = d.failed || !ok }

// complete reports whether the message was valid and has been read to its end.
func (d *decoder) complete() bool { return !d.failed && len(d.rest) == 0 }

func (d *decoder) number(limit int64) int64 {
	n, size := binary.Uvarint(d.rest)
	d.require(size > 0 && n <= uint64(limit))
	if d.failed {
		return 0
	}
	d.rest = d.rest[size:]
	return int64(n)
}

// length reads the length of a list whose elements have at least one byte each.
func (d *decoder) length(limit int) int { return int(d.number(int64(min(limit, len(d.rest))))) }

func (d *decoder) partition() int32 { return int32(d.number(metadata.PartitionsPerTopicMax - 1)) }

func (d *decoder) term() batch.Term {
	term := batch.Term(d.number(math.MaxUint32))
	d.require(term > 0)
	return term
}

func (d *decoder) bytes(n int) []byte {
	d.require(n <= len(d.rest))
	if d.failed {
		return make([]byte, n)
	}
	b := d.rest[:n:n]
	d.rest = d.rest[n:]
	return b
}

func (d *decoder) envelope() envelope {
	return envelope{
		kind:   int(d.number(kindReply)),
		sender: int32(d.number(math.MaxInt32)),
		target: int32(d.number(math.MaxInt32)),
		call:   binary.BigEndian.Uint64(d.bytes(8)),
	}
}

// query returns keys that alias the message.
func (d *decoder) query() (m queryMessage) {
	m.topic = [16]byte(d.bytes(16))
	m.From = d.partition()
	m.Agreement = keyrules.Agreement{
		Partitions: int32(d.number(metadata.PartitionsPerTopicMax)),
		By:         keyrules.By(d.number(math.MaxUint8)),
		IgnoreCase: d.number(1) == 1,
		Header:     string(d.bytes(d.length(keyrules.HeaderBytesMax))),
	}

	m.partitions = make([]int32, d.length(metadata.PartitionsPerTopicMax))
	for i := range m.partitions {
		m.partitions[i] = d.partition()
		d.require(i == 0 || m.partitions[i] > m.partitions[i-1])
	}

	m.Keys = make([][]byte, d.length(keyround.QueryKeysMax))
	room := keyround.QueryBytesMax
	for i := range m.Keys {
		m.Keys[i] = d.bytes(d.length(room))
		room -= len(m.Keys[i])
	}

	if len(d.rest) == 0 {
		return m
	}
	m.Term = d.term()
	m.Revision = uint64(d.number(math.MaxInt64))
	m.Met = d.number(1) == 1
	m.Secret = keyrules.SecretID(d.bytes(len(m.Secret)))
	m.Fingerprints = make([]keyindex.Fingerprint, len(m.Keys))
	for i := range m.Fingerprints {
		m.Fingerprints[i] = keyindex.Fingerprint(d.bytes(len(keyindex.Fingerprint{})))
	}
	return m
}

func (d *decoder) reply() (m replyMessage) {
	m.partition = d.partition()
	m.OK = d.number(1) == 1

	if n := d.length(keyround.QueryKeysMax); n > 0 {
		d.require(m.OK)
		m.Findings = make([]keyround.Finding, n)
	}
	for i := range m.Findings {
		f := &m.Findings[i]
		f.Key = int32(d.number(keyround.QueryKeysMax - 1))
		d.require(i == 0 || f.Key > m.Findings[i-1].Key)

		f.State = keyround.State(d.number(int64(keyround.Stored)))
		d.require(f.State != keyround.Free) // a reply omits the free keys
		if f.State == keyround.Stored {
			f.Offset = batch.Offset(d.number(math.MaxInt64))
			f.Checksum = binary.BigEndian.Uint32(d.bytes(4))
		}
	}

	if len(d.rest) > 0 {
		m.Term = d.term()
		m.Unconfirmed = d.number(1) == 1
		d.require(m.OK)
		d.require(!m.Unconfirmed || !m.HasStored())
	}
	if len(d.rest) > 0 {
		m.ChecksumSecret = keyrules.Secret(d.bytes(len(m.ChecksumSecret)))
		d.require(len(m.Findings) > 0 && m.ChecksumSecret != keyrules.Secret{})
	}
	return m
}
