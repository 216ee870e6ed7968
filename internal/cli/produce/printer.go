package produce

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/producer"
)

// unprintedMax limits the records that are sent and not printed yet. It is above the producer's
// buffer, so it matters only while one partition is stalled and the others go on.
const unprintedMax = 100_000

// offsetPrinter prints the partition, offset and outcome of each acknowledged record. Partitions
// acknowledge in any order, and a printed line does not name its input line, so the printer restores
// the order of the input.
//
// It needs a lock because the producer's goroutine may still be blocked in finish when an aborted run
// calls flush.
type offsetPrinter struct {
	style style

	room chan struct{} // has an element for each turn that is not printed yet
	next int64         // the next turn; only the goroutine that calls reserve uses it

	mu      sync.Mutex
	w       *bufio.Writer // keeps the first error
	printed int64         // the first turn that is not printed yet
	// early has the results that wait for an earlier one.
	early map[int64]producer.Receipt
}

// style is the form of the printed lines.
type style struct {
	format   string // takes topic, partition, offset and the marks
	noOffset string
	// These are the marks. A stored record has none.
	duplicate, conflict, conflictUnknown string
}

var (
	textStyle = style{
		format: "%s/%d @ %v%s\n", noOffset: "?",
		duplicate: " duplicate", conflict: " conflict", conflictUnknown: " unknown",
	}
	jsonStyle = style{
		format: `{"topic":%q,"partition":%d,"offset":%v%s}` + "\n", noOffset: "null",
		duplicate: `,"duplicate":true`, conflict: `,"conflict":true`, conflictUnknown: `,"conflict_unknown":true`,
	}
)

func newOffsetPrinter(w io.Writer, asJSON bool) *offsetPrinter {
	p := &offsetPrinter{
		style: textStyle, room: make(chan struct{}, unprintedMax),
		w: bufio.NewWriter(w), early: make(map[int64]producer.Receipt),
	}
	if asJSON {
		p.style = jsonStyle
	}
	return p
}

// reserve returns the turn of the next record. It waits while too many records are not printed, at
// most until ctx ends.
func (p *offsetPrinter) reserve(ctx context.Context) (turn int64, err error) {
	select {
	case p.room <- struct{}{}:
	default: // with room, lines that were read before a signal are still sent
		select {
		case p.room <- struct{}{}:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}

	p.next++
	return p.next - 1, nil
}

// finish takes the result of a turn, and writes the lines that no longer wait for an earlier one. It
// flushes them if last is set.
func (p *offsetPrinter) finish(turn int64, result producer.Receipt, last bool) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.early[turn] = result
	for {
		result, ok := p.early[p.printed]
		if !ok {
			break
		}
		delete(p.early, p.printed)
		p.printed++
		<-p.room
		err = p.write(result)
	}

	if err == nil && last {
		err = p.w.Flush()
	}
	return err
}

// write prints a result. p.mu must be held.
func (p *offsetPrinter) write(r producer.Receipt) error {
	var offset any = r.Offset
	if r.Offset < 0 {
		offset = p.style.noOffset
	}

	var marks string
	if r.Duplicate {
		marks = p.style.duplicate
	}
	if r.Conflict {
		marks += p.style.conflict
	}
	if r.ConflictUnknown {
		marks += p.style.conflictUnknown
	}

	_, err := fmt.Fprintf(p.w, p.style.format, r.Topic, r.Partition, offset, marks)
	return err
}

// flush writes all results so far, also those behind a record that has failed or is still in flight.
// It fails instead of waiting for a blocked finish.
func (p *offsetPrinter) flush() error {
	if !p.mu.TryLock() {
		return errors.New("stdout is blocked")
	}
	defer p.mu.Unlock()

	for _, turn := range slices.Sorted(maps.Keys(p.early)) {
		_ = p.write(p.early[turn]) // Flush returns the error
	}
	clear(p.early)
	return p.w.Flush()
}
