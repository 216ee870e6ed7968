// Package keymodel writes random updates to a compacted partition, and checks what is read from it.
//
// The partition has one idempotent producer, which retries each batch until it is acknowledged. So
// the offset of every record is known before it is sent.
package keymodel

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// entry is a record. An empty value is a tombstone.
type entry struct {
	offset     batch.Offset
	key, value string
}

// Model is all that was sent to a partition. It is safe for concurrent use.
type Model struct {
	mu           sync.Mutex
	sent         []entry // by offset
	acknowledged batch.Offset
}

// Update is an encoded batch, and the offset at which it must be stored.
type Update struct {
	Bytes []byte
	Base  batch.Offset
}

// Next returns a batch of one to three records with values of about valueBytes. A fifth are
// tombstones. Low keys are more frequent, and the partition's first key is never written again. The
// previous batch must be acknowledged.
func (m *Model) Next(rng *rand.Rand, producer batch.ProducerID, keys, valueBytes int, now time.Time) Update {
	m.mu.Lock()
	defer m.mu.Unlock()
	u, count := Update{make([]byte, batch.HeaderSize), batch.Offset(len(m.sent))}, 1+rng.Int32N(3)
	for i := range count {
		e := entry{offset: batch.Offset(len(m.sent)), key: fmt.Sprint("k", rng.IntN(1+rng.IntN(keys)))}
		var value []byte
		if e.offset == 0 {
			e.key = "first"
		}
		if e.offset == 0 || rng.IntN(5) > 0 {
			e.value = fmt.Sprint("v", e.offset)
			value = []byte(e.value + strings.Repeat(" ", valueBytes))
		}
		m.sent, u.Bytes = append(m.sent, e), record.Append(u.Bytes, i, []byte(e.key), value)
	}
	batch.PutHeader(u.Bytes, count, now.UnixMilli())
	binary.BigEndian.PutUint64(u.Bytes[rawclient.FieldProducerID:], uint64(producer))
	binary.BigEndian.PutUint16(u.Bytes[rawclient.FieldProducerEpoch:], 0)
	binary.BigEndian.PutUint32(u.Bytes[rawclient.FieldBaseSequence:], uint32(u.Base))
	rawclient.Seal(u.Bytes)
	return u
}

// Acknowledge records that u, the latest batch, was acknowledged with an offset.
func (m *Model) Acknowledge(u Update, base batch.Offset) error {
	if base != u.Base {
		return fmt.Errorf("batch for offset %d was acknowledged with offset %d", u.Base, base)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.acknowledged = batch.Offset(len(m.sent))
	return nil
}

// End returns the offset after the acknowledged records.
func (m *Model) End() batch.Offset {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.acknowledged
}

// Scan is a read of the partition from offset 0. The zero value has read nothing.
type Scan struct {
	// Next is the offset to read from.
	Next    batch.Offset
	entries []entry
}

// Add takes the uncompressed batches that a read from s.Next has returned.
func (s *Scan) Add(data []byte) error {
	for {
		h, ok := batch.ParseHeader(data)
		if !ok || h.Size > len(data) { // a fetch response may end within a batch
			return nil
		}
		if _, err := batch.CheckCompacted(data[:h.Size]); err != nil {
			return fmt.Errorf("batch at offset %d: %w", h.BaseOffset, err)
		}
		if h.NextOffset() <= s.Next {
			return fmt.Errorf("batch ends at offset %d, although the read was at %d", h.NextOffset(), s.Next)
		}
		for r, err := range record.All(data[batch.HeaderSize:h.Size], h) {
			if err != nil {
				return fmt.Errorf("batch at offset %d: %w", h.BaseOffset, err)
			}
			if r.Offset >= s.Next {
				s.entries = append(s.entries, entry{r.Offset, string(r.Key), strings.TrimRight(string(r.Value), " ")})
			}
		}
		s.Next, data = h.NextOffset(), data[h.Size:]
	}
}

// Removed returns how many offsets below s.Next have no record.
func (s *Scan) Removed() int { return int(s.Next) - len(s.entries) }

// Check returns an error unless the scan has only records that were sent, and leaves a consumer with
// the newest state of each key that has no later record. The scan must have taken less than
// delete.retention.ms. expired counts the deleted keys of which it has no record.
func (m *Model) Check(s *Scan) (expired int, _ error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	seen := map[string]entry{}
	for _, e := range s.entries {
		if int(e.offset) >= len(m.sent) || m.sent[e.offset] != e {
			return 0, fmt.Errorf("record %+v was not sent", e)
		}
		seen[e.key] = e
	}
	newest := map[string]batch.Offset{}
	for _, e := range m.sent {
		newest[e.key] = e.offset
	}
	for _, want := range m.sent[:min(int(s.Next), len(m.sent))] {
		switch got, some := seen[want.key]; {
		case newest[want.key] != want.offset || got == want:
		case want.value != "":
			return 0, fmt.Errorf("newest record %+v is missing; the key has %+v", want, got)
		case got.value != "":
			return 0, fmt.Errorf("tombstone %+v is missing, but not the deleted %+v", want, got)
		case !some:
			expired++
		}
	}
	return expired, nil
}
