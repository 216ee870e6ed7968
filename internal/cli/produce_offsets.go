package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/oncemq/oncemq/producer"
)

// offsetPrinter prints the partition and offset of each acknowledged record. It needs a lock
// because the producer's goroutine may still be blocked in print when an aborted run calls flush.
type offsetPrinter struct {
	format    string // takes topic, partition, offset, and duplicate or nothing
	duplicate string // marks a record that is known to be one
	unknown   string // printed instead of an offset that is not known

	mu sync.Mutex
	w  *bufio.Writer // keeps the first error
}

func newOffsetPrinter(w io.Writer, asJSON bool) *offsetPrinter {
	p := &offsetPrinter{format: "%s/%d @ %v%s\n", duplicate: " duplicate", unknown: "?", w: bufio.NewWriter(w)}
	if asJSON {
		p.format = `{"topic":%q,"partition":%d,"offset":%v%s}` + "\n"
		p.unknown, p.duplicate = "null", `,"duplicate":true`
	}
	return p
}

// print writes one line, and flushes it if last is set.
func (p *offsetPrinter) print(r producer.Metadata, last bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var offset any = r.Offset
	if r.Offset < 0 {
		offset = p.unknown
	}
	mark := ""
	if r.Duplicate {
		mark = p.duplicate
	}
	_, err := fmt.Fprintf(p.w, p.format, r.Topic, r.Partition, offset, mark)
	if err == nil && last {
		err = p.w.Flush()
	}
	return err
}

// flush writes the buffered lines. It fails instead of waiting for a blocked print.
func (p *offsetPrinter) flush() error {
	if !p.mu.TryLock() {
		return errors.New("stdout is blocked")
	}
	defer p.mu.Unlock()
	return p.w.Flush()
}
