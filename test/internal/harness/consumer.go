package harness

import (
	"context"
	"encoding/hex"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// fetchMaxWait is how long a fetch waits for data before the consumer moves to the next partition.
const fetchMaxWait = 5 * time.Millisecond

// Consumer tails all partitions during a test, across restarts. Every record that it sees must
// still be at the same offset at the end, unless it was deleted.
type Consumer struct {
	// StorageFault, if set, reports whether a fetch may get CodeStorage at the moment.
	StorageFault func() bool

	s         *Harness
	retriable []int16
	cursor    []cursor // per partition
}

type cursor struct {
	read          history.Read
	highWatermark batch.Offset
	done          []history.Read // earlier reads, ended by the deletion of unread records
	end           atomic.Int64   // read.End, for other goroutines
}

// NewConsumer returns a consumer of all partitions. retriable lists the error codes that a fetch
// may get.
func NewConsumer(s *Harness, retriable ...int16) *Consumer {
	return &Consumer{s: s, retriable: retriable, cursor: make([]cursor, len(s.Partitions))}
}

// Position returns the next offset to read from a partition. It is safe for concurrent use.
func (r *Consumer) Position(partition int) batch.Offset {
	return batch.Offset(r.cursor[partition].end.Load())
}

var errReconnect = errors.New("connection failed or partition unavailable")

// Run consumes some partitions over one connection at a time, until ctx is done. Different
// partitions may be consumed concurrently.
func (r *Consumer) Run(ctx context.Context, dial Dialer, partitions ...int) {
	r.s.Reconnect(ctx, dial, func(conn *rawclient.Client) error {
		for {
			for _, i := range partitions {
				if !r.poll(conn, r.s.Partitions[i], &r.cursor[i]) {
					return errReconnect
				}
			}
		}
	})
}

// poll fetches once and reports whether to keep using the connection.
func (r *Consumer) poll(conn *rawclient.Client, p *Partition, at *cursor) bool {
	confirmed := batch.Offset(p.ConfirmedStart.Load())
	resp, err := conn.Fetch(rawclient.FetchVersion, p.Topic, p.Index, at.read.End, fetchMaxWait)
	if err != nil {
		return false
	}
	requested := batch.Offset(p.RequestedStart.Load())
	switch {
	case slices.Contains(r.retriable, resp.Code), resp.Code == CodeStorage && r.StorageFault != nil && r.StorageFault():
		return false
	case resp.Code == CodeOffsetOutOfRange && at.read.End < requested:
		return r.skip(conn, p, at)
	case resp.Code != 0:
		r.s.Violate("consumer, %v: error code %d for a fetch at offset %d", p, resp.Code, at.read.End)
		return false
	case resp.HighWatermark < at.highWatermark:
		r.s.Violate("consumer, %v: the high watermark fell from %d to %d", p, at.highWatermark, resp.HighWatermark)
	case resp.LogStart < confirmed || resp.LogStart > requested:
		r.s.Violate("consumer, %v: log start offset is %d, want %d to %d", p, resp.LogStart, confirmed, requested)
	}
	at.highWatermark = max(at.highWatermark, resp.HighWatermark)
	at.read.Records = r.s.records(p, at.read.Records, at.read.End, resp.Batches)
	if n := len(resp.Batches); n > 0 {
		at.read.End = resp.Batches[n-1].NextOffset()
		at.end.Store(int64(at.read.End))
	}
	if at.read.End > resp.HighWatermark {
		r.s.Violate("consumer, %v: offset %d was served above the high watermark %d", p, at.read.End-1, resp.HighWatermark)
	}
	return true
}

// skip continues at the log start offset after the next records to read were deleted.
func (r *Consumer) skip(conn *rawclient.Client, p *Partition, at *cursor) bool {
	start, _, err := conn.Offsets(p.Topic, p.Index)
	if err != nil {
		return false
	}
	if requested := batch.Offset(p.RequestedStart.Load()); start <= at.read.End || start > requested {
		r.s.Violate("consumer, %v: offset %d is out of range, but the log start offset is %d and deletion was requested before %d",
			p, at.read.End, start, requested)
		return false
	}
	at.done = append(at.done, at.read)
	at.read = history.Read{Start: start, End: start}
	at.end.Store(int64(start))
	return true
}

// Report adds the consumed records to the histories. Call it after Run has returned.
func (r *Consumer) Report() {
	for i, p := range r.s.Partitions {
		for _, read := range append(r.cursor[i].done, r.cursor[i].read) {
			p.History.Read(read)
		}
	}
}

// ReadBack adds the full contents of one partition to its history. No records may be deleted
// meanwhile.
func (s *Harness) ReadBack(conn *rawclient.Client, p *Partition) error {
	start, _, err := conn.Offsets(p.Topic, p.Index)
	if err != nil {
		return err
	}
	if kept, requested := batch.Offset(p.ConfirmedStart.Load()), batch.Offset(p.RequestedStart.Load()); start < kept || start > requested {
		s.Violate("%v: log start offset is %d, want %d to %d", p, start, kept, requested)
	}
	log, end, err := conn.ReadLog(rawclient.FetchVersion, p.Topic, p.Index)
	if err != nil {
		return err
	}
	p.History.Read(history.Read{Start: start, End: end, Records: s.records(p, nil, start, log)})
	return nil
}

// records appends the records at or after from to dst. A corrupt payload is a violation.
func (s *Harness) records(p *Partition, dst []history.Record, from batch.Offset, batches []rawclient.Batch) []history.Record {
	return verify.AppendRecords(dst, batches, from, ParseValue, func(offset batch.Offset, err error) {
		s.Violate("%v offset %d: %v", p, offset, err)
	})
}

// ParseValue extracts a record's value. Line-based clients such as kcat send it in hexadecimal.
func ParseValue(record []byte) (history.Value, error) {
	if plain, err := hex.DecodeString(string(record)); err == nil {
		record = plain
	}
	return history.ParsePayload(record)
}

// Check checks the histories of all partitions.
func (s *Harness) Check() history.Result {
	var sum history.Result
	for _, p := range s.Partitions {
		sum = Plus(sum, WithPrefix(p.History.CheckRealTime(), p.String()))
	}
	return sum
}
