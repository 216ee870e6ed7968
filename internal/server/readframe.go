package server

import (
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/server/request"
)

// readFrame reads the rest of a Produce request after its head. The buffer grows as data arrives,
// so a client that announces much and sends little costs only firstStep bytes, which mem covers.
// readFrame takes ownership of mem. The returned frame has a reservation for its full size.
func (c *connection) readFrame(size int, mem memlimit.Reservation) (*request.Frame, error) {
	f := c.server.Frames.Get(min(size, firstStep))
	f.Mem = mem
	return c.fillFrame(f, size, func(full *request.Frame, _ int) (memlimit.Reservation, error) {
		if full.Mem.Budget() == &c.server.Budgets.ProduceLargeStart {
			return c.reserveMemory(&c.server.Budgets.ProduceLarge, request.BufferSize(size))
		}
		return takeMemory(full), nil
	})
}

// readMeteredFrame reads the rest of a request other than Produce. It reserves memory only for
// bytes that have arrived, so announcing a frame takes nothing from other connections.
//
// Frames that each hold a part of the budget and wait for more would deadlock. They therefore grow
// step by step only within one half of the budget. Beyond that a frame waits once, for its whole
// size, which the other half can hold.
func (c *connection) readMeteredFrame(size int) (*request.Frame, error) {
	budget, whole := c.server.Budgets.ForFrame(size), false
	f := c.server.Frames.Get(min(size, request.UnmeteredBytes))
	return c.fillFrame(f, size, func(full *request.Frame, next int) (memlimit.Reservation, error) {
		if whole {
			return takeMemory(full), nil
		}
		half := budget.Limit() / 2
		if mem, ok := budget.ReserveBelow(int64(request.BufferSize(next)-request.UnmeteredBytes), half); ok {
			return mem, nil
		}
		whole = true
		return c.reserveMemory(budget, min(request.BufferSize(size)-request.UnmeteredBytes, int(half)))
	})
}

// takeMemory removes the reservation from f and returns it.
func takeMemory(f *request.Frame) memlimit.Reservation {
	mem := f.Mem
	f.Mem = memlimit.Reservation{}
	return mem
}

// fillFrame reads size bytes into f, which it owns. It replaces a full frame with one of twice the
// size, whose reservation it gets from reserve.
func (c *connection) fillFrame(f *request.Frame, size int, reserve func(full *request.Frame, next int) (memlimit.Reservation, error)) (*request.Frame, error) {
	for have := 0; ; {
		n := min(size, len(f.Buf))
		c.startRead(f.Mem.Budget())
		err := c.fill(f.Buf[have:n], true)
		c.endRead()
		if have = n; err == nil && have == size {
			return f, nil
		}
		var mem memlimit.Reservation
		next := min(size, 2*have)
		if err == nil {
			mem, err = reserve(f, next)
		}
		if err != nil {
			f.Release()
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
