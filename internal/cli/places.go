package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

// places prints where records went, for the client's goroutine that calls done. In a run that was given up that one may
// be stuck in it when the run comes to its end, hence the lock.
type offsetPrinter struct {
	format  string      // of topic, partition and offset
	unknown string      // in the place of the offset, where the broker does not tell it
	busy    atomic.Bool // printing

	mu sync.Mutex
	w  *bufio.Writer // keeps the first error
}

func newOffsetPrinter(w io.Writer, asJSON, offsetsKnown bool) *offsetPrinter {
	p := &offsetPrinter{format: "%s/%d @ %v\n", w: bufio.NewWriter(w)}
	unknown := "?"
	if asJSON {
		p.format = `{"topic":%q,"partition":%d,"offset":%v}` + "\n"
		unknown = "null"
	}
	if !offsetsKnown {
		p.unknown = unknown
	}
	return p
}

// print writes one line; through, and not only into the buffer, when it is the last one for now.
func (p *offsetPrinter) print(r *kgo.Record, last bool) error {
	p.busy.Store(true)
	defer p.busy.Store(false)
	p.mu.Lock()
	defer p.mu.Unlock()
	var offset any = r.Offset
	if p.unknown != "" {
		offset = p.unknown
	}
	_, err := fmt.Fprintf(p.w, p.format, r.Topic, r.Partition, offset)
	if err == nil && last {
		err = p.w.Flush()
	}
	return err
}

// flush writes what is in the buffer. It does not wait for a print that is stuck.
func (p *offsetPrinter) flush() error {
	if !p.mu.TryLock() {
		return errors.New("nobody reads them")
	}
	defer p.mu.Unlock()
	return p.w.Flush()
}
