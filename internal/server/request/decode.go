package request

import (
	"bytes"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// The memory that a handler may hold, besides the request and the response, for each entry and each
// detail of the request (wire.Size).
const (
	entryBytes  = 256
	detailBytes = 32
)

// Decode waits for DecodedMem, decodes Body into req and releases Frame. Afterward nothing refers
// to the frame, which would otherwise stay in memory without a reservation. ClientID and the byte
// fields of req may be used only if KeepsBytes is set.
//
// Decode reports whether the request may be executed. If not, either the error must close the
// connection, or it is nil and Out rejects the request as too large or by its Rule.
func (c *Call) Decode(req kmsg.Request) (bool, error) {
	defer func() {
		c.Frame.Release()
		c.Frame, c.Body = nil, nil
		if !c.KeepsBytes {
			c.ClientID = nil
		}
	}()
	size, err := c.Prefix.Measure(c.Body)
	if errors.Is(err, wire.ErrTooLarge) {
		return false, c.RejectTooLarge(err)
	}
	if err != nil {
		return false, err
	}
	if code := c.authorize(); code != errcode.None {
		size, _ := c.Prefix.RejectionSize(c.Body)
		return false, c.reject(size, code)
	}
	memory := size.Bytes + entryBytes*int64(size.Entries) + detailBytes*int64(size.Details) - UnmeteredBytes
	copied := c.KeepsBytes || size.Tags > 0
	if copied {
		memory += int64(len(c.ClientID) + len(c.Body))
	}
	var ok bool
	budgets := &c.Env.Budgets
	if c.DecodedMem, ok = bySize(memory, &budgets.Decoded, &budgets.DecodedLarge).Reserve(memory, c.Closed, nil); !ok {
		return false, ErrAborted
	}
	c.Holdings.Add(c.DecodedMem)
	if copied {
		c.ClientID, c.Body = bytes.Clone(c.ClientID), bytes.Clone(c.Body)
	}
	if err := c.Prefix.Decode(req, c.Body); err != nil {
		return false, err
	}
	c.beginAudit(req)
	return true, nil
}

// RejectTooLarge responds with INVALID_REQUEST, and logs tooLarge, which names the exceeded limit.
// Body is nil if the frame was skipped. If no response can carry the error, RejectTooLarge returns
// tooLarge, which must close the connection.
func (c *Call) RejectTooLarge(tooLarge error) error {
	size, ok := c.Prefix.RejectionSize(c.Body)
	if !ok || size+responseHeaderSize > ResponseBytesMax {
		return tooLarge
	}
	if suppressed, ok := c.Env.tooLargeLog.Allow(c.Env.Now()); ok {
		c.Env.Log.Warn("request rejected", "remote", c.RemoteAddr.String(), "reason", tooLarge, "suppressed", suppressed)
	}
	return c.reject(size, errcode.InvalidRequest)
}
