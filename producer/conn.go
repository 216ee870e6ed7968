package producer

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// conn is a connection to a broker that shows its produce requests and responses to the ledger,
// before franz-go acts on them. None of franz-go's hooks sees a response's error codes.
//
// It relies on franz-go to write each request in one call, and to send no other request on a
// connection while a produce request is in flight. A program may be built with a later franz-go, so
// traffic that does not fit these rules puts records in doubt.
type conn struct {
	net.Conn
	ledger  *ledger
	config  *producerconfig.Config
	options *producerconfig.Options
	abort   func(error)  // closes the client, which fails its records with that error
	ready   bytes.Buffer // whole responses that Read has yet to return; only Read uses it
	// inPinnedCluster means that the broker has the cluster ID of Options.Pin. Only Write uses it.
	inPinnedCluster bool

	mu       sync.Mutex
	room     sync.Cond        // signals a change of inFlight
	inFlight []produceRequest // oldest first
	received []byte           // the part of the oldest one's response that has been read
	broken   error
}

func newConn(c net.Conn, l *ledger, config *producerconfig.Config, options *producerconfig.Options, abort func(error)) *conn {
	tapped := &conn{Conn: c, ledger: l, config: config, options: options, abort: abort}
	tapped.room.L = &tapped.mu
	return tapped
}

// Write implements net.Conn.
func (c *conn) Write(frame []byte) (int, error) {
	var parts net.Buffers // of the request with OnceMQ's tagged fields, if it can have them
	if r, err := parseRequest(frame); err != nil {
		c.ledger.doubtAll()
		if c.options.Pin != nil {
			return 0, fmt.Errorf("check a request against the pin: %w", err)
		}
	} else if int16(r.Key) == kmsg.Produce.Int16() {
		known, err := c.beginRequest(r)
		if err != nil {
			return 0, err
		}
		if err := c.checkPin(r); err != nil {
			c.fail(err)
			if errors.Is(err, producerconfig.ErrPinned) {
				c.abort(err)
			}
			return 0, err
		}
		if wire.KeyProduce.Flexible(r.Version) && frame[len(frame)-1] == 0 {
			parts = withOutcomesRequest(frame, known)
		}
	}

	n, err := c.writeFrame(frame, parts)
	if err != nil {
		c.fail(err)
	}
	return n, err
}

// writeFrame writes a request, or parts in its place unless that is nil.
func (c *conn) writeFrame(frame []byte, parts net.Buffers) (int, error) {
	if parts == nil {
		return c.Conn.Write(frame)
	}

	n, err := parts.WriteTo(c.Conn)
	return min(int(n), len(frame)), err
}

// produceRequest is what the ledger needs to know of a request.
type produceRequest struct {
	wire.Prefix
	batches requestBatches
}

// parseRequest parses a whole frame. Of a request other than Produce it returns only the prefix.
func parseRequest(frame []byte) (r produceRequest, err error) {
	const start = wire.LengthSize + wire.PrefixSize
	if len(frame) < start || int(binary.BigEndian.Uint32(frame)) != len(frame)-wire.LengthSize {
		return r, errors.New("not a whole request")
	}
	r.Prefix = wire.ParsePrefix([wire.PrefixSize]byte(frame[wire.LengthSize:]))
	if int16(r.Key) != kmsg.Produce.Int16() {
		return r, nil
	}
	_, body, err := r.ParseHeader(frame[start:])
	if err != nil {
		return r, err
	}
	request, err := wire.ParseProduce(r.Version, body)
	if err != nil {
		return r, err
	}
	r.batches = make(requestBatches)
	cursor := request.Cursor()
	for topic, ok := cursor.NextTopic(); ok; topic, ok = cursor.NextTopic() {
		for partition, ok := cursor.NextPartition(); ok; partition, ok = cursor.NextPartition() {
			header, whole := batch.ParseHeader(partition.Records)
			if !whole {
				return r, errors.New("not a record batch")
			}
			r.batches[partitionID{string(topic.Name), topic.ID, partition.Index}] = &requestBatch{
				timestamp: header.BaseTimestamp, payload: addChecksum(0, partition.Records[batch.HeaderSize:]),
				records: header.Count, identity: header.Identity(), position: len(r.batches),
			}
		}
	}
	return r, nil
}

// beginRequest registers a produce request, and returns the conflicts that it must name. It also
// enforces max.in.flight.requests.per.connection, for which franz-go has no option with idempotence.
// The read timeout limits that wait.
func (c *conn) beginRequest(r produceRequest) (wire.KnownConflicts, error) {
	c.ledger.beginRequest(r.batches) // before the wait, so that other partitions do not depend on it
	known := r.batches.knownConflicts()

	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.inFlight) >= c.config.InFlight {
		c.room.Wait()
		_ = c.SetWriteDeadline(time.Now().Add(c.config.RequestTimeout)) // fails only if the write does
	}
	switch {
	case c.broken != nil:
		c.ledger.endRequest(r.batches, notStored, nil)
	case c.config.Acks == producerconfig.AcksNone:
		c.ledger.endRequest(r.batches, inDoubt, nil)
	default:
		c.inFlight = append(c.inFlight, r)
	}
	return known, c.broken
}

// Read implements net.Conn. It holds a produce response back until all of it has arrived.
func (c *conn) Read(p []byte) (n int, err error) {
	for n == 0 && err == nil && len(p) > 0 {
		if c.ready.Len() > 0 {
			return c.ready.Read(p)
		}
		n, err = c.Conn.Read(p)
		if taken, invalid := c.receive(p[:n]); invalid != nil {
			n, err = 0, fmt.Errorf("invalid produce response: %w", invalid)
		} else if taken {
			n, err = 0, nil // the next read repeats an error that came with data
		}
	}
	// With acks=0 franz-go reads only to notice a closed connection, and survives the timeout.
	if err != nil && (c.config.Acks != producerconfig.AcksNone || !errors.Is(err, os.ErrDeadlineExceeded)) {
		c.fail(err)
	}
	return n, err
}

// responseBytesMax is franz-go's limit for a response.
const responseBytesMax = 100 << 20

// receive takes data if it belongs to produce responses, and passes each whole one to the ledger
// and then to c.ready.
func (c *conn) receive(data []byte) (taken bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.inFlight) == 0 || len(data) == 0 {
		// After a failure, data may be the rest of a response whose start was dropped.
		return c.broken != nil && len(data) > 0, nil
	}
	c.received = append(c.received, data...)
	for len(c.received) >= wire.LengthSize {
		size := binary.BigEndian.Uint32(c.received)
		if len(c.inFlight) == 0 || size > responseBytesMax {
			return true, fmt.Errorf("unexpected frame of %d bytes", size)
		}
		end := wire.LengthSize + int(size)
		if len(c.received) < end {
			break
		}
		frame, err := c.noteResponse(c.inFlight[0], c.received[wire.LengthSize:end])
		if err != nil {
			return true, err
		}
		c.ready.Write(kbin.AppendBytes(c.ready.AvailableBuffer(), frame))
		c.ledger.endRequest(c.inFlight[0].batches, inDoubt, nil) // those that the response omits
		c.inFlight, c.received = c.inFlight[1:], append(c.received[:0], c.received[end:]...)
		c.room.Signal()
	}
	return true, nil
}

// noteResponse removes the batches that have a result in frame from request, and returns the frame
// for franz-go.
//
// That frame has no log start offset beside an error. If the log starts after its last acknowledged
// record, franz-go takes a sequence error for harmless, whatever its options say, and resends the
// batch under a new epoch. That stores the batch twice if an earlier attempt succeeded.
//
// If a batch has outcomes, its base offset in that frame is a ticket of outcomeTable. A
// batch that the broker would accept without its conflicts has the error resendCode.
func (c *conn) noteResponse(request produceRequest, frame []byte) ([]byte, error) {
	response := kmsg.ProduceResponse{Version: request.Version}
	header := kbin.Reader{Src: frame}
	if header.Int32() != request.CorrelationID {
		return nil, errors.New("wrong correlation ID")
	}
	if response.IsFlexible() {
		kmsg.SkipTags(&header)
	}
	if err := response.ReadFrom(header.Src); err != nil {
		return nil, err
	}
	changed := false
	for _, t := range response.Topics {
		for i, partition := range t.Partitions {
			err := kerr.TypedErrorForCode(partition.ErrorCode)
			if partition.ErrorCode == kerr.DuplicateSequenceNumber.Code {
				err = nil // stored, at an offset that the broker no longer knows
			}
			if err != nil && partition.LogStartOffset > 0 {
				t.Partitions[i].LogStartOffset, changed = unknown, true
			}
			reason := reasonOf(partition.ErrorMessage)
			if id := (partitionID{t.Topic, t.TopicID, partition.Partition}); request.batches[id] != nil {
				changed = c.ledger.noteOutcomes(id, request.batches[id], &t.Partitions[i]) || changed
				c.ledger.noteResponse(id, request.batches[id], err, reason)
				delete(request.batches, id)
			}
			if c.options.OnResponse != nil {
				c.options.OnResponse(err, reason)
			}
		}
	}
	if changed {
		frame = response.AppendTo(bytes.Clone(frame[:len(frame)-len(header.Src)]))
	}
	return frame, nil
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.fail(net.ErrClosed)
	return c.Conn.Close()
}

// fail gives up on the requests in flight. franz-go closes a connection after any error.
func (c *conn) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.inFlight {
		problem := fmt.Errorf("no response from broker %s: %w", c.RemoteAddr(), err)
		if errors.Is(err, net.ErrClosed) { // the client's own doing
			problem = nil
		}
		c.ledger.endRequest(r.batches, inDoubt, problem)
	}
	c.broken, c.inFlight, c.received = err, nil, nil
	c.room.Broadcast()
}
