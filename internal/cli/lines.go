package cli

import (
	"context"
	"errors"
	"io"
)

// blockBytes is how much of the input is read at once.
const blockBytes = 64 << 10

// source reads input in blocks while the one before is worked on, and can be left while a read is stuck: a read of a
// terminal or a pipe cannot be called back.
type blockReader struct {
	buffers chan []byte // buffers to fill; at most one is out
	blocks  chan block
}

type block struct {
	data []byte
	err  error
}

// newSource begins to read. Its goroutine ends after close, when the read that it may be in does.
func newBlockReader(r io.Reader) *blockReader {
	s := &blockReader{buffers: make(chan []byte, 1), blocks: make(chan block, 1)}
	go func() {
		for buffer := range s.buffers {
			n, err := r.Read(buffer)
			s.blocks <- block{buffer[:n], err}
		}
	}()
	return s
}

func (s *blockReader) close() { close(s.buffers) }

// each calls visit with every block of the input until its end, an error of either, or the end of ctx, when it returns
// the cause of that. A block is lent for the call. What had been read when ctx ended is still visited.
func (s *blockReader) each(ctx context.Context, visit func([]byte) error) error {
	s.buffers <- make([]byte, blockBytes)
	next := make([]byte, blockBytes)
	for {
		var b block
		select {
		case b = <-s.blocks:
		case <-ctx.Done():
			select {
			case b = <-s.blocks:
			default:
			}
			if b.err == nil {
				b.err = context.Cause(ctx)
			}
		}
		if b.err == nil {
			s.buffers <- next // read on meanwhile
		}
		if err := visit(b.data); err != nil {
			return err
		}
		if b.err != nil {
			if errors.Is(b.err, io.EOF) {
				return nil
			}
			return b.err
		}
		next = b.data[:cap(b.data)]
	}
}
