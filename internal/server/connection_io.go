package server

import (
	"cmp"
	"errors"
	"io/fs"
	"net"
	"syscall"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/sys/rawsock"
)

// readFrame reads the rest of a Produce request after its head. The whole buffer is allocated only
// after firstStep bytes have arrived, which mem covers, so a client that announces much and sends
// little costs no more. readFrame takes ownership of mem. The returned frame has a reservation for
// its full size.
func (c *connection) readFrame(size int, mem memlimit.Reservation) (*request.Frame, error) {
	f := c.server.Frames.Get(min(size, firstStep))
	f.Mem = mem

	return c.fillFrame(f, size, func(int) (int, memlimit.Reservation, error) {
		mem, err := c.reserveMemory(&c.server.Budgets.ProduceLarge, request.BufferSize(size))
		return size, mem, err
	})
}

// readMeteredFrame reads the rest of a request other than Produce. It reserves memory only for
// bytes that have arrived, so announcing a frame takes nothing from other connections.
//
// Frames that each hold a part of the budget and wait for more would deadlock. They therefore grow
// step by step only within one half of the budget. Beyond that a frame waits once, for its whole
// size, which the other half can hold.
func (c *connection) readMeteredFrame(size int) (*request.Frame, error) {
	budget := c.server.Budgets.ForFrame(size)
	f := c.server.Frames.Get(min(size, request.UnmeteredBytes))

	return c.fillFrame(f, size, func(have int) (int, memlimit.Reservation, error) {
		next := min(size, 2*have)
		half := budget.Limit() / 2
		if mem, ok := budget.ReserveBelow(int64(request.BufferSize(next)-request.UnmeteredBytes), half); ok {
			return next, mem, nil
		}

		mem, err := c.reserveMemory(budget, min(request.BufferSize(size)-request.UnmeteredBytes, int(half)))
		return size, mem, err
	})
}

// fillFrame reads size bytes into f, which it owns. It replaces a full frame with a larger one,
// whose size and reservation it gets from grow.
func (c *connection) fillFrame(
	f *request.Frame, size int, grow func(have int) (int, memlimit.Reservation, error),
) (filled *request.Frame, _ error) {
	defer func() {
		if filled == nil {
			f.Release()
		}
	}()

	for have := 0; ; {
		n := min(size, len(f.Buf))
		c.startRead(f.Mem.Budget())
		err := c.fill(f.Buf[have:n], true)
		c.endRead()
		if err != nil {
			return nil, err
		}

		have = n
		if have == size {
			return f, nil
		}

		// grow may wait for memory. That is outside startRead and endRead, so the reaper does not
		// blame the client for it.
		next, mem, err := grow(have)
		if err != nil {
			return nil, err
		}
		full := f
		f = c.server.Frames.Get(next)
		f.Mem = mem
		copy(f.Buf, full.Buf[:have])
		full.Release()
	}
}

// skipFrame reads and discards the rest of a request after its head.
func (c *connection) skipFrame(size int) error {
	f := c.server.Frames.Get(request.UnmeteredBytes)
	defer f.Release()
	defer c.endRead()

	for ; size > 0; size -= len(f.Buf) {
		c.startRead(nil)
		if err := c.fill(f.Buf[:min(size, len(f.Buf))], true); err != nil {
			return err
		}
	}
	return nil
}

// canSplice reports whether the connection is TCP, as sendfile requires.
func (c *connection) canSplice() bool {
	_, ok := c.nc.(*net.TCPConn)
	return ok
}

// sendSpliced writes a response with its splices, which must be sorted by position.
func (c *connection) sendSpliced(b []byte, splices []request.Splice) error {
	sent := 0
	for _, s := range splices {
		if socket, plaintext := c.socket.(*rawsock.Writer); plaintext {
			sent += socket.TryWriteMore(b[sent:s.At]) // saves a packet, and the client a wake-up
		}
		if err := c.send(b[sent:s.At]); err != nil {
			return err
		}

		// The response's buffer has room for the batches that were left out of it.
		spare := b[len(b):cap(b)]
		if err := c.sendRange(s.Batches, spare); err != nil {
			if reason, _ := errors.AsType[closeReason](err); reason.mode != closeQuiet {
				s.Verify(spare)
			}
			return err
		}
		sent = s.At
	}

	return c.send(b[sent:])
}

// sendRange sends batches from a segment file. With TLS, or with frames between them, it has to read
// them into spare. Doing that a chunk at a time lets the client receive and decrypt meanwhile.
func (c *connection) sendRange(batches seglog.Range, spare []byte) error {
	if c.tls == nil && !batches.HasFrames() {
		c.server.Metrics.SendfileBytes.Add(float64(batches.Length))
		return c.sendFile(batches)
	}
	if len(spare) == 0 {
		invariant.Bug("response has no room for its splices")
	}

	defer c.activity.writingSince.Store(0)
	for sent := 0; sent < batches.Length; {
		c.activity.writingSince.Store(c.ticks.Load()) // as for sendfile, a hung read counts as a stall
		chunk, err := batches.ReadChunk(spare, sent, writeProgressBytes)
		if errors.Is(err, fs.ErrClosed) {
			return quiet(err) // the segment was deleted meanwhile
		} else if err != nil {
			return err
		}

		// Dropped duplicates leave unused offsets, so only the batches have the number of records.
		if batches.HasFrames() {
			records, _ := batch.CountRecords(chunk)
			c.server.Metrics.CountFetched(len(chunk), records)
		}
		if err := c.send(chunk); err != nil {
			return err
		}
		sent += len(chunk)
	}
	return nil
}

// sendFile sends batches from a segment file on a plaintext connection. It does not hold the file while
// it waits for the client, so a slow client never blocks closing or deleting a segment.
func (c *connection) sendFile(batches seglog.Range) error {
	raw, err := c.nc.(*net.TCPConn).SyscallConn()
	if err != nil {
		return quiet(err)
	}

	c.activity.writingSince.Store(c.ticks.Load())
	defer c.activity.writingSince.Store(0)

	// When the function returns false, raw.Write waits until the socket has room and calls it
	// again.
	var failed error
	sent := 0
	reported := 0 // the value of sent when the reaper last heard of progress
	err = raw.Write(func(socket uintptr) (done bool) {
		for sent < batches.Length {
			var n int
			n, failed = batches.Send(socket, sent)
			if n == 0 || failed != nil {
				return failed != nil
			}

			sent += n
			if sent-reported >= writeProgressBytes {
				reported = sent
				c.activity.writingSince.Store(c.ticks.Load())
			}
		}
		return true
	})

	// The response length is already sent, so a failure can only close the connection. It is logged
	// unless the client disconnected or the segment was deleted meanwhile.
	if err != nil || errors.Is(failed, fs.ErrClosed) || errors.Is(failed, syscall.EPIPE) ||
		errors.Is(failed, syscall.ECONNRESET) {
		return quiet(cmp.Or(failed, err))
	}
	return failed
}
