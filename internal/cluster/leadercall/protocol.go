package leadercall

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// Op says what a request asks for. A Protocol numbers its operations from 1.
type Op int8

// opReply takes the place of the operation in a reply.
const opReply Op = 0

// Target is an operation, and the partition whose leader is to run it.
type Target struct {
	Op        Op
	Partition metadata.PartitionID
}

// AppendPartition appends a topic ID and a partition's index.
func AppendPartition(b []byte, p metadata.PartitionID) []byte {
	b = kbin.AppendUuid(b, p.Topic)
	return kbin.AppendInt32(b, p.Partition)
}

// ReadPartition reverses AppendPartition.
func ReadPartition(d *fields.Reader) metadata.PartitionID {
	p := metadata.PartitionID{Topic: d.Uuid(), Partition: d.Int32()}
	d.Require(p.Partition >= 0)
	return p
}

// Protocol describes the calls of a feature, with requests of type Q and replies of type R. All
// fields but Errors are required.
type Protocol[Q, R any] struct {
	Kind   Kind
	LastOp Op

	// The functions that append and decode leave out the Target, the call ID and the error. Those
	// that decode check nothing at the end, because Decode does.
	TargetOf      func(Q) Target
	AppendRequest func(Q, []byte) []byte
	DecodeRequest func(*fields.Reader, Target) Q
	AppendReply   func(R, []byte) []byte
	DecodeReply   func(*fields.Reader) R
	// Answers reports whether another node's reply has the results that a request asks for.
	Answers func(R, Q) bool

	// Errors are those that errors.Is still recognizes on the calling node. Others keep only their
	// text. The index is the error's code, which is at least 2 and never changes.
	Errors []error
	// ErrBusy rejects a request above the limits, and ErrMalformed an invalid message.
	ErrBusy      error
	ErrMalformed error
}

// The codes of a reply that precede Protocol.Errors.
const (
	codeSuccess    = 0
	codeOtherError = 1
)

// errorBytesMax limits the text of an error in a reply.
const errorBytesMax = 1024

// Message is a request or a reply, without its Route. docs/design/formats.md shows the layout for
// transaction calls.
type Message[Q, R any] struct {
	ID      uint64 // of the call
	IsReply bool
	Request Q
	Reply   R
	Err     error // replaces Reply
}

// Append appends the bytes of a message to b.
func (p *Protocol[Q, R]) Append(b []byte, m Message[Q, R]) []byte {
	if !m.IsReply {
		target := p.TargetOf(m.Request)
		b = append(b, byte(target.Op))
		b = kbin.AppendInt64(b, int64(m.ID))
		b = AppendPartition(b, target.Partition)
		return p.AppendRequest(m.Request, b)
	}

	b = append(b, byte(opReply))
	b = kbin.AppendInt64(b, int64(m.ID))
	if m.Err == nil {
		b = append(b, codeSuccess)
		return p.AppendReply(m.Reply, b)
	}

	code := slices.IndexFunc(p.Errors, func(known error) bool { return errors.Is(m.Err, known) })
	b = append(b, byte(max(code, codeOtherError)))
	return kbin.AppendBytes(b, []byte(loglimit.Shorten(m.Err.Error(), errorBytesMax)))
}

// Decode reverses Append, or fails with p.ErrMalformed.
func (p *Protocol[Q, R]) Decode(b []byte) (Message[Q, R], error) {
	d := fields.NewReader(b)
	op := Op(d.Enum(int(opReply), int(p.LastOp)))
	m := Message[Q, R]{ID: d.Uint64(), IsReply: op == opReply}

	if m.IsReply {
		m.Reply, m.Err = p.decodeResult(d)
	} else {
		m.Request = p.DecodeRequest(d, Target{Op: op, Partition: ReadPartition(d)})
	}

	if !d.Done() {
		return Message[Q, R]{}, p.ErrMalformed
	}
	return m, nil
}

// decodeResult returns what the other node's Handler has returned.
func (p *Protocol[Q, R]) decodeResult(d *fields.Reader) (none R, _ error) {
	code := d.Enum(codeSuccess, max(len(p.Errors)-1, codeOtherError))
	if code == codeSuccess {
		return p.DecodeReply(d), nil
	}

	err := &remoteError{text: d.Text(errorBytesMax)}
	if code != codeOtherError {
		err.reason = p.Errors[code]
	}
	return none, err
}

// remoteError is an error that another node has sent.
type remoteError struct {
	reason error
	text   string
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.reason }
