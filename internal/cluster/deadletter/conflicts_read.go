package deadletter

import (
	"bytes"
	"fmt"
	"strconv"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

const (
	// A page ends once scanBytes of the log have been searched, in reads of readBytes.
	scanBytes = 32 << 20
	readBytes = 256 << 10
	// headerBytes is what a header costs of a page besides its name and value.
	headerBytes = 32
)

// Log is the part of partition.Replica that ReadConflicts uses.
type Log interface {
	Status() partition.Status
	Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error)
	FindTime(from, limit batch.Offset, timestamp int64) (batch.Offset, error)
}

// ReadConflicts returns conflicts of a topic from the log of ConflictsPartition(topic). It needs
// memory for the largest batch in that log, and fails like Log.Read.
func ReadConflicts(log Log, topic metadata.ID, a adminapi.ConflictsArguments) (_ adminapi.ConflictPage, err error) {
	status := log.Status()
	p := page{topic: formatID(topic), key: a.Key, limit: a.Limit, room: a.MaxBytes, conflicts: []adminapi.Conflict{}}
	p.next = min(max(batch.Offset(a.From), status.LogStart), status.HighWatermark)

	if a.Since > 0 {
		var first batch.Offset
		first, err = log.FindTime(p.next, status.HighWatermark, a.Since)
		p.next = max(p.next, first)
	}
	if err == nil {
		err = p.fill(log, status.HighWatermark)
	}

	return adminapi.ConflictPage{Conflicts: p.conflicts, Next: int64(p.next), More: p.next < status.HighWatermark}, err
}

// MayHaveDeleted reports whether retention or an operator may have deleted a conflict that was
// written at or after a time, in Unix milliseconds. Deletion goes from the oldest on, so an older one
// that is left rules that out.
func MayHaveDeleted(log Log, since int64) bool {
	status := log.Status()
	if status.LogStart == 0 {
		return false
	}

	first, err := log.FindTime(status.LogStart, status.HighWatermark, since)
	return err != nil || first <= status.LogStart
}

// page collects the conflicts of one topic.
type page struct {
	topic       []byte // the value of headerTopicID
	key         []byte // the value of headerKey, or empty for any
	limit, room int    // in conflicts, and in bytes that are left
	conflicts   []adminapi.Conflict
	next        batch.Offset
	full        bool
}

// fill adds conflicts below end. Other topics share the log, so the search has its own limit.
func (p *page) fill(log Log, end batch.Offset) (err error) {
	var data []byte
	for scanned := 0; !p.full && p.next < end && scanned < scanBytes; scanned += len(data) {
		data, err = log.Read(data[:0], p.next, readBytes, true)
		if err != nil {
			return err
		}

		if len(data) == 0 { // the remaining offsets have no records
			p.next = end
		}
		if err := p.addBatches(data); err != nil {
			return err
		}
	}
	return nil
}

// addBatches adds the conflicts of stored batches from p.next on, until the page is full.
func (p *page) addBatches(data []byte) error {
	for len(data) > 0 {
		h, err := batch.CheckCompacted(data)
		if err != nil {
			return fmt.Errorf("%w: %w", partition.ErrCorrupt, err)
		}

		for r, err := range record.All(data[batch.HeaderSize:h.Size], h) {
			if err != nil {
				return fmt.Errorf("%w: %w", partition.ErrCorrupt, err)
			}
			if r.Offset < p.next || !p.selects(&r) {
				continue
			}

			// A conflict that does not fit begins the next page. Only the first one is cut short.
			c := p.decode(&r)
			p.full = len(p.conflicts) == p.limit || c.Truncated && len(p.conflicts) > 0
			if p.full {
				p.next = r.Offset
				return nil
			}
			p.conflicts = append(p.conflicts, c)
		}

		p.next = h.NextOffset()
		data = data[h.Size:]
	}
	return nil
}

func (p *page) selects(r *record.Record) bool {
	return bytes.Equal(r.LastHeader(headerTopicID), p.topic) && (len(p.key) == 0 || bytes.Equal(r.LastHeader(headerKey), p.key))
}

// decode copies as much of a conflict as the page has room for.
func (p *page) decode(r *record.Record) adminapi.Conflict {
	number := func(header string) int64 {
		n, _ := strconv.ParseInt(string(r.LastHeader(header)), 10, 64) // only brokers write it
		return n
	}

	c := adminapi.Conflict{
		Position:       int64(r.Offset),
		Received:       r.Timestamp,
		Partition:      int32(number(headerPartition)),
		Timestamp:      number(headerTimestamp),
		IdempotencyKey: p.take(r.LastHeader(headerKey)),
		Key:            p.take(r.Key),
		Value:          p.take(r.Value),
		Headers:        []adminapi.RecordHeader{},
		Rejected:       r.LastHeader(headerRejected) != nil,
	}
	if r.LastHeader(headerOriginalOffset) != nil {
		c.Original = &adminapi.RecordLocation{
			Partition: int32(number(headerOriginalPartition)),
			Offset:    number(headerOriginalOffset),
		}
	}

	for name, value := range r.Headers() {
		name, escaped := bytes.CutPrefix(name, []byte(escapePrefix))
		if !escaped && bytes.HasPrefix(name, []byte(headerPrefix)) {
			break // the broker's headers follow the record's own
		}

		p.room -= headerBytes
		if p.room < 0 {
			break
		}
		c.Headers = append(c.Headers, adminapi.RecordHeader{Name: p.take(name), Value: p.take(value)})
	}

	c.Truncated = p.room < 0
	return c
}

// take charges b to the page, and copies the part that fits. It cuts between characters, so that text
// stays text.
func (p *page) take(b []byte) []byte {
	n := min(len(b), max(p.room, 0))
	for cut := 1; cut < utf8.UTFMax && 0 < n && n < len(b) && !utf8.RuneStart(b[n]); cut++ {
		n--
	}
	p.room -= len(b)
	return bytes.Clone(b[:n])
}
