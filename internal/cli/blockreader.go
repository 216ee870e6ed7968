package cli

import (
	"context"
	"errors"
	"io"
)

// blockBytes is the size of one read from the input.
const blockBytes = 64 << 10

// blockReader reads one block ahead on its own goroutine. A read from a terminal or pipe cannot be
// canceled, so this lets the caller return while one is blocked.
type blockReader struct {
	buffers chan []byte // buffers to fill; at most one is outstanding
	blocks  chan block
}

type block struct {
	data []byte
	err  error
}

// newBlockReader starts the reading goroutine. It exits after close, once any pending read returns.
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

// each calls visit for every block until EOF, a read or visit error, or the end of ctx, whose cause
// it then returns. A block is valid only during the call. Data that was read before ctx ended is
// still visited.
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
			s.buffers <- next // read ahead during the visit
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
