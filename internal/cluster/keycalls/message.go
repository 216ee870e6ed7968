package keycalls

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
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
	kind int
	leadercall.Route
	call uint64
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

// begin returns the start of a message, with room for about size more bytes.
func (e envelope) begin(size int) []byte {
	b := make([]byte, 0, 24+size)
	b = appendNumber(b, e.kind)
	b = appendNumber(b, e.Sender)
	b = appendNumber(b, e.Target)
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
	b = kbin.AppendBool(b, m.Agreement.IgnoreCase)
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

	// A partition sends no term until its log has key settings of cluster version 4, whatever the
	// cluster's version is by now.
	if m.Term == 0 {
		return b
	}
	b = appendNumber(b, m.Term)
	b = binary.AppendUvarint(b, m.Revision)
	b = kbin.AppendBool(b, m.Met)
	b = append(b, m.Secret[:]...)
	for i := range m.Fingerprints {
		b = append(b, m.Fingerprints[i][:]...)
	}
	return b
}

func (m replyMessage) encode(e envelope) []byte {
	b := e.begin(12 * len(m.Findings))
	b = appendNumber(b, m.partition)
	b = kbin.AppendBool(b, m.OK)

	b = appendNumber(b, len(m.Findings))
	for _, f := range m.Findings {
		b = appendNumber(b, f.Key)
		b = appendNumber(b, f.State)
		if f.State == keyround.Stored {
			b = appendNumber(b, f.Offset)
			b = binary.BigEndian.AppendUint32(b, f.Checksum)
		}
	}

	// A reply has a term under the same condition as a query, and only if it is OK.
	if m.Term == 0 {
		return b
	}
	b = appendNumber(b, m.Term)
	b = kbin.AppendBool(b, m.Unconfirmed)
	if m.ChecksumSecret != (keyrules.Secret{}) {
		b = append(b, m.ChecksumSecret[:]...)
	}
	return b
}

func readPartition(d *fields.Reader) int32 {
	return int32(d.Number(metadata.PartitionsPerTopicMax - 1))
}

func readTerm(d *fields.Reader) batch.Term {
	term := batch.Term(d.Number(math.MaxUint32))
	d.Require(term > 0)
	return term
}

func readEnvelope(d *fields.Reader) envelope {
	return envelope{
		kind:  int(d.Number(kindReply)),
		Route: leadercall.Route{Sender: int32(d.Number(math.MaxInt32)), Target: int32(d.Number(math.MaxInt32))},
		call:  d.Uint64(),
	}
}

// readQuery returns keys that alias the message.
func readQuery(d *fields.Reader) (m queryMessage) {
	m.topic = d.Uuid()
	m.From = readPartition(d)
	m.Agreement = keyrules.Agreement{
		Partitions: int32(d.Number(metadata.PartitionsPerTopicMax)),
		By:         keyrules.By(d.Number(math.MaxUint8)),
		IgnoreCase: d.Number(1) == 1,
		Header:     string(d.Span(d.VarLength(keyrules.HeaderBytesMax))),
	}

	m.partitions = make([]int32, d.VarLength(metadata.PartitionsPerTopicMax))
	for i := range m.partitions {
		m.partitions[i] = readPartition(d)
		d.Require(i == 0 || m.partitions[i] > m.partitions[i-1])
	}

	m.Keys = make([][]byte, d.VarLength(keyround.QueryKeysMax))
	room := keyround.QueryBytesMax
	for i := range m.Keys {
		m.Keys[i] = d.Span(d.VarLength(room))
		room -= len(m.Keys[i])
	}

	if len(d.Src) == 0 {
		return m
	}
	m.Term = readTerm(d)
	m.Revision = uint64(d.Number(math.MaxInt64))
	m.Met = d.Number(1) == 1
	d.Fill(m.Secret[:])
	m.Fingerprints = make([]keyindex.Fingerprint, len(m.Keys))
	for i := range m.Fingerprints {
		d.Fill(m.Fingerprints[i][:])
	}
	return m
}

func readReply(d *fields.Reader) (m replyMessage) {
	m.partition = readPartition(d)
	m.OK = d.Number(1) == 1

	if n := d.VarLength(keyround.QueryKeysMax); n > 0 {
		d.Require(m.OK)
		m.Findings = make([]keyround.Finding, n)
	}
	for i := range m.Findings {
		f := &m.Findings[i]
		f.Key = int32(d.Number(keyround.QueryKeysMax - 1))
		d.Require(i == 0 || f.Key > m.Findings[i-1].Key)

		f.State = keyround.State(d.Number(int64(keyround.Stored)))
		d.Require(f.State != keyround.Free) // a reply omits the free keys
		if f.State == keyround.Stored {
			f.Offset = batch.Offset(d.Number(math.MaxInt64))
			f.Checksum = d.Uint32()
		}
	}

	if len(d.Src) > 0 {
		m.Term = readTerm(d)
		m.Unconfirmed = d.Number(1) == 1
		d.Require(m.OK)
		d.Require(!m.Unconfirmed || !m.HasStored())
	}
	if len(d.Src) > 0 {
		d.Fill(m.ChecksumSecret[:])
		d.Require(len(m.Findings) > 0 && m.ChecksumSecret != keyrules.Secret{})
	}
	return m
}
