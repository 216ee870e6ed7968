package consume

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// renewIntervalMax keeps the connection of a session from being closed as idle, which would end its
// locks.
const renewIntervalMax = 5 * time.Second

// acknowledger is shareSession.acknowledge.
type acknowledger func(context.Context, share.AckType, map[sharePartition][]share.Range) map[sharePartition]error

// heldRecords are the records of one fetch, from their delivery until they are accepted. One
// goroutine prints them and may block in a write, while another calls accept and renew.
type heldRecords struct {
	records     []delivery
	acknowledge acknowledger
	duration    time.Duration // of a lock
	reporter    *cmdutil.Reporter
	now         func() time.Time

	// These belong to the goroutine that acknowledges.
	renewed     time.Time
	unrenewable map[sharePartition]bool
	unaccepted  int64 // printed records whose acceptance has failed

	mu sync.Mutex
	// printed are the records that the reader may not have taken yet, and next indexes the first
	// record that is neither printed nor passed over.
	printed []printedRecord
	next    int
	lost    []delivery // passed over by peek
	skipped []delivery
	expiry  map[sharePartition]time.Time // when the locks end, unless they are lost
}

// printedRecord may be accepted once the reader has taken the output up to end.
type printedRecord struct {
	delivery
	end int64
}

func holdRecords(records []delivery, acknowledge acknowledger, duration time.Duration, n *cmdutil.Reporter, now func() time.Time) *heldRecords {
	h := &heldRecords{
		records:     records,
		acknowledge: acknowledge,
		duration:    duration,
		reporter:    n,
		now:         now,
		renewed:     now(),
		unrenewable: make(map[sharePartition]bool),
		expiry:      make(map[sharePartition]time.Time),
	}
	for _, d := range records {
		h.expiry[d.partition] = h.renewed.Add(duration)
	}
	return h
}

// peek returns the next record to print. It passes over those whose locks have ended, because other
// members may have them by now.
func (h *heldRecords) peek() (d delivery, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for ; h.next < len(h.records); h.next++ {
		if d := h.records[h.next]; h.now().Before(h.expiry[d.partition]) {
			return d, true
		}
		h.lost = append(h.lost, h.records[h.next])
	}
	return d, false
}

// skip leaves the record of peek unaccepted.
func (h *heldRecords) skip() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.skipped = append(h.skipped, h.records[h.next])
	h.next++
}

// markPrinted notes that the record of peek ends at this byte of the output.
func (h *heldRecords) markPrinted(end int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.printed = append(h.printed, printedRecord{delivery: h.records[h.next], end: end})
	h.next++
}

// unread reports whether a record was printed that accept has not seen taken.
func (h *heldRecords) unread() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.printed) > 0
}

// left returns the records that accept has not seen taken, except for the lost ones.
func (h *heldRecords) left() (records []delivery) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.printed {
		records = append(records, p.delivery)
	}
	return slices.Concat(records, h.skipped, h.records[h.next:])
}

// accept accepts the printed records within the first taken bytes of the output.
func (h *heldRecords) accept(ctx context.Context, taken int64) {
	var done []delivery
	h.mu.Lock()
	for len(h.printed) > 0 && h.printed[0].end <= taken {
		done = append(done, h.printed[0].delivery)
		h.printed = h.printed[1:]
	}
	h.mu.Unlock()
	h.acceptAll(ctx, done)
}

// settle accepts or releases the record of peek.
func (h *heldRecords) settle(ctx context.Context, ack share.AckType) {
	h.mu.Lock()
	record := h.records[h.next : h.next+1]
	h.next++
	h.mu.Unlock()

	if ack == share.Accept {
		h.acceptAll(ctx, record)
		return
	}
	for p, err := range h.acknowledge(ctx, ack, rangesOf(record)) {
		h.loseLocks(p, err) // the record returns all the same when its lock ends
	}
}

func (h *heldRecords) acceptAll(ctx context.Context, done []delivery) {
	ranges := rangesOf(done)
	failed := h.acknowledge(ctx, share.Accept, ranges)
	for _, p := range sortedPartitions(failed) {
		var records int64
		for _, r := range ranges[p] {
			records += r.Len()
		}
		h.unaccepted += records
		h.loseLocks(p, failed[p])
		h.reporter.Printf("warning: failed to accept %s of %v from offset %d, which may be delivered again: %v",
			cmdutil.FormatRecords(records), p.topicPartition, ranges[p][0].First, adminclient.Simplify(failed[p]))
	}
}

// renew renews the remaining locks if that is due. It uses a request of its own, since a group that
// forbids renewal would reject the accepts beside it.
func (h *heldRecords) renew(ctx context.Context) {
	start := h.now()
	if start.Sub(h.renewed) < min(h.duration/3, renewIntervalMax) {
		return
	}
	h.renewed = start

	var held []delivery
	h.mu.Lock()
	for _, p := range h.printed {
		held = append(held, p.delivery)
	}
	held = append(held, h.records[h.next:]...)
	held = slices.DeleteFunc(held, func(d delivery) bool { return h.unrenewable[d.partition] || h.expiry[d.partition].IsZero() })
	h.mu.Unlock()

	ranges := rangesOf(held)
	failed := h.acknowledge(ctx, share.Renew, ranges)
	for _, p := range sortedPartitions(ranges) {
		err := failed[p]
		if err == nil {
			h.setExpiry(p, start.Add(h.duration))
			continue
		}

		// Where renewal is turned off, the locks still last their time.
		if !errors.Is(err, kerr.InvalidRecordState) && !errors.Is(err, kerr.InvalidRequest) {
			h.loseLocks(p, err)
		}
		h.unrenewable[p] = true
		h.reporter.Printf("warning: failed to renew the locks in %v, so the records that are not accepted yet may be delivered again: %v",
			p.topicPartition, adminclient.Simplify(err))
	}
}

// loseLocks ends a partition's locks, or all if the error has ended the session.
func (h *heldRecords) loseLocks(p sharePartition, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.expiry, p)
	if _, ended := errors.AsType[sessionError](err); ended {
		clear(h.expiry)
	}
}

func (h *heldRecords) setExpiry(p sharePartition, at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.expiry[p] = at
}

// rangesOf returns the offsets of records, which ascend within each partition.
func rangesOf(records []delivery) map[sharePartition][]share.Range {
	all := make(map[sharePartition][]share.Range)
	for _, d := range records {
		offset, ranges := batch.Offset(d.Offset), all[d.partition]
		if last := len(ranges) - 1; last >= 0 && ranges[last].Next == offset {
			ranges[last].Next++
		} else {
			all[d.partition] = append(ranges, share.Range{First: offset, Next: offset + 1})
		}
	}
	return all
}
