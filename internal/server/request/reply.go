package request

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// ResponseAmplification is the maximum ratio of the memory needed to build a response (kmsg structs
// and buffer) to its encoded size.
const ResponseAmplification = 6

// responseHeaderSize is an upper bound on the bytes before the body of a response frame.
const responseHeaderSize = 16

// Reply encodes the response frame into Out. size is an upper bound on the encoded body in bytes.
// body is called only once memory is reserved, so a waiting request holds no response structs.
// Reply fails with ErrAborted, if size is above ResponseBytesMax, or if a string of the response is
// above wire.StringBytesMax.
//
// A response that can exceed a sixth of ResponseBytesMax needs ReplyRows to stay within its budget.
func (c *Call) Reply(size int, body func() kmsg.Response) error {
	size += responseHeaderSize
	if err := c.beginReply(size, ResponseAmplification*int64(size)); err != nil {
		return err
	}
	response := body()
	c.auditResponse(response)
	c.Env.Metrics.countResponseErrors(c.Prefix.Key, response)
	response.SetVersion(c.Version())
	return c.endEncodedReply(response.AppendTo(c.Out))
}

// ReplyRows is like Call.Reply for a response that is mostly one array, such as one row per topic.
// It builds and encodes the n rows one at a time, so it needs little more memory than size. rows
// points to that array in response, whose other fields must be set and hold no error code. row is
// called once for each index, in order.
func ReplyRows[Row any](c *Call, size int, response kmsg.Response, rows *[]Row, n int, row func(i int) Row) error {
	size += responseHeaderSize
	if err := c.beginReply(size, 0); err != nil {
		return err
	}
	response.SetVersion(c.Version())
	c.change.responded = true
	return c.endEncodedReply(wire.AppendRows(c.Out, response, rows, n, func(i int) {
		(*rows)[0] = row(i)
		c.auditResponse(response)
		c.Env.Metrics.countResponseErrors(c.Prefix.Key, response)
	}))
}

// beginReply waits for the buffer of a response frame of at most size bytes, or for memory bytes if
// that is more. It then appends the response header to Out.
func (c *Call) beginReply(size int, memory int64) error {
	if size > ResponseBytesMax {
		return fmt.Errorf("response too large: %s v%d needs up to %d bytes, above the limit of %d", c.Prefix.Key, c.Version(), size, ResponseBytesMax)
	}
	pooled := size <= smallMemoryBytesMax // larger buffer classes would waste much of the budget
	if memory = max(memory, int64(size)); pooled {
		memory = max(memory, int64(BufferSize(size)))
	}
	var ok bool
	budgets := &c.Env.Budgets
	if c.OutMem, ok = bySize(memory, &budgets.Responses, &budgets.ResponsesLarge).Reserve(memory-UnmeteredBytes, c.Closed, nil); !ok {
		return ErrAborted
	}
	if pooled {
		c.AllocOut(size)
	} else {
		c.OutFrame = unpooledFrame(size)
		c.Out = c.OutFrame.Buf[:0]
	}
	c.Out = c.Prefix.BeginResponse(c.Out)
	return nil
}

// endEncodedReply is endReply for a frame that kmsg has encoded, or has left nil.
func (c *Call) endEncodedReply(frame []byte) error {
	if frame == nil {
		return fmt.Errorf("response too large: %s v%d has a string above the limit of %d bytes", c.Prefix.Key, c.Version(), wire.StringBytesMax)
	}
	c.Out = frame
	c.endReply()
	return nil
}

// endReply completes the frame in Out, and keeps only the memory of its buffer.
func (c *Call) endReply() {
	wire.EndResponse(c.Out, 0)
	c.OutMem.Shrink(int64(cap(c.Out)) - UnmeteredBytes)
}
