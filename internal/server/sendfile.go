package server

import (
	"cmp"
	"errors"
	"io/fs"
	"net"
	"syscall"

	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// plain reports whether the connection is unencrypted TCP, as sendfile requires.
func (c *connection) plain() bool {
	_, ok := c.nc.(*net.TCPConn)
	return ok && c.tls == nil
}

// sendSpliced writes a response with its splices, which must be sorted by position.
func (c *connection) sendSpliced(b []byte, splices []request.Splice) error {
	sent := 0
	for _, s := range splices {
		if err := c.send(b[sent:s.At]); err != nil {
			return err
		}
		if err := c.sendFile(s.Batches); err != nil {
			return err
		}
		sent = s.At
	}
	return c.send(b[sent:])
}

// sendFile sends batches from a segment file on a plain connection. It does not hold the file while
// it waits for the client, so a slow client never blocks closing or deleting a segment.
func (c *connection) sendFile(batches seglog.Range) error {
	raw, err := c.nc.(*net.TCPConn).SyscallConn()
	if err != nil {
		return quiet(err)
	}
	c.activity.writingSince.Store(c.ticks.Load())
	defer c.activity.writingSince.Store(0)
	var failed error
	sent, marked := 0, 0
	err = raw.Write(func(socket uintptr) (done bool) {
		for sent < batches.Length {
			var n int
			if n, failed = batches.Send(socket, sent); n == 0 || failed != nil {
				return failed != nil
			}
			if sent += n; sent-marked >= writeProgressBytes {
				marked = sent
				c.activity.writingSince.Store(c.ticks.Load())
			}
		}
		return true
	})
	// The response length is already sent, so a failure can only close the connection. It is logged
	// unless the client disconnected or the segment was deleted meanwhile.
	if err != nil || errors.Is(failed, fs.ErrClosed) || errors.Is(failed, syscall.EPIPE) || errors.Is(failed, syscall.ECONNRESET) {
		return quiet(cmp.Or(failed, err))
	}
	return failed
}
