package request

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Call is a request in progress, other than Produce. The connection creates and releases it.
type Call struct {
	Env     *Env
	Session *Session
	// Connection is the number that the transaction coordinator has given the connection.
	Connection txn.Connection
	Rule       Rule         // of the API
	Meter      *quota.Meter // charges the client's quotas; nil if there are none
	// Ctx is canceled when a stopping server runs out of time.
	Ctx context.Context
	// Stopping is closed when the server starts to stop. Long polls must then respond.
	Stopping <-chan struct{}
	// Aborted is closed when the connection is closed, within two ticks after the client hangs up,
	// and when the request has long held a budget of Holdings that others wait for. A handler must
	// then stop waiting and respond: the client may have closed only its sending side.
	Aborted  <-chan struct{}
	Holdings *Holdings
	// Peer reports a hang-up at once, at the cost of a system call.
	Peer interface{ HungUp() bool }
	// Closed is closed when the connection is closed, so that no response can be sent.
	Closed <-chan struct{}
	Prefix wire.Prefix
	// ClientID and Body point into Frame; see Decode.
	ClientID, Body []byte
	KeepsBytes     bool // the handler uses ClientID or byte fields of the request
	FromCopier     bool // the request has adminapi.CopierClientID; set by Decode
	RemoteAddr     net.Addr
	Frame          *Frame               // released, and nil, once Body is decoded
	DecodedMem     memlimit.Reservation // covers the decoded request
	// Out is the response frame, and OutMem its part of Budgets.Responses. A large response is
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

// ReleaseFrame frees Frame, and with it Body. It is idempotent.
func (c *Call) ReleaseFrame() {
	if c.Frame != nil {
		c.Frame.Release()
	}
	c.Frame, c.Body = nil, nil
}

// Release frees the call's memory. The call must not be used afterward.
func (c *Call) Release() {
	c.endAudit()
	c.ReleaseFrame()
	c.DecodedMem.Release()
	c.OutMem.Release()
	if c.OutFrame != nil {
		c.OutFrame.Release()
	}
}

// KeptBufferBytes is the largest response buffer that a connection keeps for reuse.
const KeptBufferBytes = 16 << 10

// Splice is a part of a response that is sent from a segment file: with sendfile, or in chunks that stay
// in the CPU cache if it needs TLS or has frames between its batches.
type Splice struct {
	At      int // position in Call.Out before which it is inserted
	Batches seglog.Range
	Log     Log // that holds the batches
}

// Verify reads the batches again after they could not be sent, as a fetch of older batches does. That
// read reports corruption or a failing disk, and so starts the repair. buffer is overwritten.
func (s Splice) Verify(buffer []byte) {
	first, _ := s.Batches.Offsets()
	_, _ = s.Log.Read(buffer[:0], first, s.Batches.Length, false)
}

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
		c.ReleaseFrame()
		if !c.KeepsBytes {
			c.ClientID = nil
		}
	}()

	c.FromCopier = string(c.ClientID) == adminapi.CopierClientID

	// A decoded request can be far larger than its frame, so it is measured before anything is
	// allocated for it.
	size, err := c.Prefix.Measure(c.Body)
	if errors.Is(err, wire.ErrTooLarge) {
		return false, c.RejectTooLarge(err)
	}
	if err != nil {
		return false, err
	}
	if code, message := c.authorize(); code != errcode.None {
		size, _ := c.Prefix.RejectionSize(c.Body, message)
		return false, c.reject(size, code, message)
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

	defer c.Meter.StartWork().End()
	c.Holdings.Add(c.DecodedMem)
	if copied {
		c.ClientID = bytes.Clone(c.ClientID)
		c.Body = bytes.Clone(c.Body)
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
	size, ok := c.Prefix.RejectionSize(c.Body, "")
	if !ok || size+responseHeaderSize > ResponseBytesMax {
		return tooLarge
	}
	if suppressed, ok := c.Env.tooLargeLog.Allow(c.Env.Now()); ok {
		c.Env.Log.Warn("request rejected",
			"remote", c.RemoteAddr.String(), "reason", tooLarge, "suppressed", suppressed)
	}
	return c.reject(size, errcode.InvalidRequest, "")
}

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
	defer c.Meter.StartWork().End()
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
	defer c.Meter.StartWork().End()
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
		return fmt.Errorf("response too large: %s v%d needs up to %d bytes, above the limit of %d",
			c.Prefix.Key, c.Version(), size, ResponseBytesMax)
	}
	pooled := size <= smallMemoryBytesMax // larger buffer classes would waste much of the budget
	if memory = max(memory, int64(size)); pooled {
		memory = max(memory, int64(BufferSize(size)))
	}
	var ok bool
	budgets := &c.Env.Budgets
	budget := bySize(memory, &budgets.Responses, &budgets.ResponsesLarge)
	if c.OutMem, ok = budget.Reserve(memory-UnmeteredBytes, c.Closed, nil); !ok {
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
		return fmt.Errorf("response too large: %s v%d has a string above the limit of %d bytes",
			c.Prefix.Key, c.Version(), wire.StringBytesMax)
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

// MsgMutationQuota is the message of THROTTLING_QUOTA_EXCEEDED.
const MsgMutationQuota = "controller_mutation_rate exceeded: retry after the throttle time"

// DelaysMutations reports whether a request creates or deletes partitions in a version without
// THROTTLING_QUOTA_EXCEEDED, so that controller_mutation_rate can only delay it (KIP-599).
func DelaysMutations(p wire.Prefix) bool {
	return p.Key == wire.KeyCreateTopics && p.Version < 6 || p.Key == wire.KeyDeleteTopics && p.Version < 5 ||
		p.Key == wire.KeyCreatePartitions && p.Version < 3
}

// AdmitMutation charges the creation or deletion of a topic's partitions, and reports whether it may
// go ahead. If not, its error is THROTTLING_QUOTA_EXCEEDED. A client without debt is always admitted,
// so no topic is too large for its quota.
func (c *Call) AdmitMutation(partitions int) bool {
	switch {
	case partitions < 1 || partitions > metadata.PartitionsPerTopicMax: // the node rejects it
	case DelaysMutations(c.Prefix):
		c.Meter.Charge(quota.Mutations, partitions)
	case !c.Meter.TryCharge(quota.Mutations, partitions):
		c.Meter.Charge(quota.Mutations, 0) // pauses the connection until a retry can succeed
		return false
	}
	return true
}

// AdmitAutoCreation is like AdmitMutation for a topic that Metadata creates. It causes no pause,
// which would hold up the connection's records.
func (c *Call) AdmitAutoCreation() bool {
	return c.Meter.TryCharge(quota.Mutations, int(c.Env.Config.NumPartitions))
}
