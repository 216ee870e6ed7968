package request

import (
	"context"
	"errors"
	"net"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// call is one request, other than Produce, that is carried out.
type Call struct {
	Env *Env
	// ctx ends when the server stops and does not wait any longer.
	Ctx context.Context
	// stopping is closed when the server begins to stop: whoever waits for something to happen answers now.
	Stopping <-chan struct{}
	// aborted is closed when there is nobody to answer any more.
	Aborted <-chan struct{}
	Prefix  wire.Prefix
	// client is the client id, host the address that it comes from.
	ClientID, Body []byte
	RemoteAddr     net.Addr
	Frame          *Frame               // holds client and body; released as soon as the body is decoded
	DecodedMem     memlimit.Reservation // for what the request was turned into
	// out is the response frame, of which answers holds the memory. It is in the buffer of response when it was large
	// enough to be worth one of its own.
	Out      []byte
	OutFrame *Frame
	OutMem   memlimit.Reservation
	// splices are the parts of the response that are not in out. Only a plain connection takes any.
	Splices []Splice
	Plain   bool
}

// errGone ends a call whose connection was closed while it waited for memory.
var ErrAborted = errors.New("the connection is closed")

// version is the version of the request, and of its response.
func (c *Call) Version() int16 {
	return c.Prefix.Version
}

// room makes room in out for a response of at most size bytes, which takes memory bytes while it is made.
func (c *Call) ReserveOut(size int, memory int64) error {
	var ok bool
	if c.OutMem, ok = c.Env.Budgets.Responses.Reserve(memory-UnmeteredBytes, c.Aborted, nil); !ok {
		return ErrAborted
	}
	c.AllocOut(size)
	return nil
}

// buffer has out hold size bytes, if that is worth a buffer of its own.
func (c *Call) AllocOut(size int) {
	if size > KeptBufferBytes {
		c.OutFrame = c.Env.Frames.Get(size)
		c.Out = c.OutFrame.Buf[:0]
	}
}

// answerAmplification is how many times the bytes of a response its kmsg structs and its buffer have together at most.
const ResponseAmplification = 6

// responseHeaderSize is at least what a response frame has before its body.
const responseHeaderSize = 16

// reply appends the response frame. The body has at most size bytes, and is made when there is room for it: nothing but
// what is needed to make it is held while that is waited for.
func (c *Call) Reply(size int, body func() kmsg.Response) error {
	size += responseHeaderSize
	if err := c.ReserveOut(size, ResponseAmplification*int64(size)); err != nil {
		return err
	}
	response := body()
	c.Env.Metrics.countResponseErrors(c.Prefix.Key, response)
	response.SetVersion(c.Version())
	c.Out = response.AppendTo(c.Prefix.BeginResponse(c.Out))
	wire.EndResponse(c.Out, 0)
	c.OutMem.Shrink(int64(cap(c.Out)) - UnmeteredBytes)
	return nil
}

// giveBack ends the call: nothing of it is used any more.
func (c *Call) Release() {
	c.DecodedMem.Release()
	c.OutMem.Release()
	if c.OutFrame != nil {
		c.OutFrame.Release()
	}
}

// outKept is the largest response buffer that a connection keeps.
const KeptBufferBytes = 16 << 10

// splice is a part of a response that is not in its buffer: the kernel sends it from the file (sendfile).
type Splice struct {
	At      int // it belongs in front of this byte of the buffer
	Batches seglog.Range
}
