package request

import (
	"context"
	"errors"
	"net"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Call is a request in progress, other than Produce. The connection creates and releases it.
type Call struct {
	Env     *Env
	Session *Session
	Rule    Rule         // of the API
	Meter   *quota.Meter // charges the client's quotas; nil if there are none
	// Ctx is canceled when a stopping server runs out of time.
	Ctx context.Context
	// Stopping is closed when the server starts to stop. Long polls must then respond.
	Stopping <-chan struct{}
	// Aborted is closed when the connection is closed, within two ticks after the client hangs up,
	// and when the request has long held a budget of Holdings that others wait for. A handler must
	// then stop waiting and respond: the client may have closed only its sending side.
	Aborted  <-chan struct{}
	Holdings *Holdings
	// Closed is closed when the connection is closed, so that no response can be sent.
	Closed <-chan struct{}
	Prefix wire.Prefix
	// ClientID and Body point into Frame; see Decode.
	ClientID, Body []byte
	KeepsBytes     bool // the handler uses ClientID or byte fields of the request
	RemoteAddr     net.Addr
	Frame          *Frame               // released, and nil, once Body is decoded
	DecodedMem     memlimit.Reservation // covers the decoded request
	// Out is the response frame, and OutMem its share of Budgets.Responses. A large response is
	// built in the pooled buffer OutFrame.
	Out      []byte
	OutFrame *Frame
	OutMem   memlimit.Reservation
	// Splices are the parts of the response that are not in Out. They are allowed only if CanSplice
	// is set, and Out must have the spare capacity to hold them.
	Splices   []Splice
	CanSplice bool

	change changeAudit
}

// ErrAborted ends a request whose connection was closed while it waited for memory.
var ErrAborted = errors.New("connection closed")

// Version returns the API version of the request and its response.
func (c *Call) Version() int16 {
	return c.Prefix.Version
}

// ReserveOut waits for memory bytes of Budgets.Responses, then prepares Out for a response of at
// most size bytes. It fails only with ErrAborted.
func (c *Call) ReserveOut(size int, memory int64) error {
	var ok bool
	if c.OutMem, ok = c.Env.Budgets.Responses.Reserve(memory-UnmeteredBytes, c.Closed, nil); !ok {
		return ErrAborted
	}
	c.AllocOut(size)
	return nil
}

// AllocOut moves Out to a pooled buffer if size exceeds KeptBufferBytes. The caller must have
// reserved OutMem.
func (c *Call) AllocOut(size int) {
	if size > KeptBufferBytes {
		c.OutFrame = c.Env.Frames.Get(size)
		c.Out = c.OutFrame.Buf[:0]
	}
}

// ReleaseDecoded frees DecodedMem, for a request that goes on waiting without any budget.
func (c *Call) ReleaseDecoded() {
	c.DecodedMem.Release()
	c.Holdings.Clear()
}

// Release frees the call's memory. The call must not be used afterward.
func (c *Call) Release() {
	c.endAudit()
	c.DecodedMem.Release()
	c.OutMem.Release()
	if c.OutFrame != nil {
		c.OutFrame.Release()
	}
}

// KeptBufferBytes is the largest response buffer that a connection keeps for reuse.
const KeptBufferBytes = 16 << 10

// Splice is a part of a response that is sent from a segment file: with sendfile, or for TLS in
// chunks that stay in the CPU cache.
type Splice struct {
	At      int // position in Call.Out before which it is inserted
	Batches seglog.Range
}
