package scan

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
)

const (
	// clientID names the API in the brokers' logs.
	clientID = "oncemq-http"
	// silenceMax is how long a node may take to accept a connection, to begin a response that is
	// due, and to send each readBytes of it.
	silenceMax = 2500 * time.Millisecond
	readBytes  = 1 << 20
	// Every node that accepts the API's connections serves these versions, which have topic IDs.
	fetchVersion, metadataVersion = 13, 12
)

// conn is a Kafka connection of one read to one node. Unlike franz-go's, it reserves the memory for
// a response before it reads it. It is opened on demand, and is not safe for concurrent use.
type conn struct {
	node   int32
	caller *Caller
	memory *memory
	nc     net.Conn // nil until the next request
	// beforeRead is set during a sweep. It may wait between the header of a response and the
	// reservation for its body.
	beforeRead func() error
}

func (c *conn) close() {
	if c.nc != nil {
		_ = c.nc.Close() // nothing is left to write
		c.nc = nil
	}
}

// Request implements kmsg.Requestor for Metadata.
func (c *conn) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	req.SetVersion(metadataVersion)
	resp, f, err := c.roundTrip(ctx, req, 0)
	f.release()
	return resp, err
}

// roundTrip sends a request of a flexible version, for which the node may wait as long as wait. The
// caller must release the frame, after which a fetch response is invalid.
func (c *conn) roundTrip(
	ctx context.Context, req kmsg.Request, wait time.Duration,
) (response kmsg.Response, f frame, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	silence := time.AfterFunc(wait+silenceMax, func() { cancel(adminclient.ErrTimedOut) })
	defer silence.Stop()
	defer func() {
		if err != nil || response == nil { // the latter after a panic
			c.close()
			f.release()
			if ctx.Err() != nil && !errors.Is(err, errBusy) {
				err = context.Cause(ctx)
			}
		}
	}()

	if c.nc == nil {
		if c.nc, err = c.caller.Dial(ctx, c.node); err != nil {
			return nil, f, err
		}
	}

	// Reads and writes ignore ctx, so its end closes the connection.
	nc := c.nc
	stop := context.AfterFunc(ctx, func() { _ = nc.Close() })
	defer func() {
		if !stop() {
			c.close()
		}
	}()

	size, err := send(nc, req)
	if err != nil {
		return nil, f, err
	}

	// The waits for a turn and for memory are not the node's silence.
	silence.Stop()
	if c.beforeRead != nil {
		if err = c.beforeRead(); err != nil {
			return nil, f, err
		}
	}
	reuse := req.Key() == kmsg.Fetch.Int16()
	sweeping := c.beforeRead != nil
	if f, err = c.memory.reserveFrame(ctx, size, reuse, sweeping); err != nil {
		return nil, f, err
	}

	for at := 0; at < size; at += readBytes {
		silence.Reset(silenceMax)
		if _, err = io.ReadFull(nc, f.bytes[at:min(at+readBytes, size)]); err != nil {
			return nil, f, err
		}
	}

	resp := req.ResponseKind()
	return resp, f, resp.ReadFrom(f.bytes)
}

// send writes req, reads the header of the response, and returns the size of its body.
func send(nc net.Conn, req kmsg.Request) (bodyBytes int, err error) {
	formatter := kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID))
	if _, err := nc.Write(formatter.AppendRequest(nil, req, 0)); err != nil {
		return 0, err
	}

	var header [4 + 4 + 1]byte // length, correlation ID, no tagged fields
	if _, err := io.ReadFull(nc, header[:]); err != nil {
		return 0, err
	}
	bodyBytes = int(binary.BigEndian.Uint32(header[:])) - len(header[4:])
	if bodyBytes < 0 || bodyBytes > frameBytesMax || header[8] != 0 {
		return 0, fmt.Errorf("invalid response header %x", header)
	}
	return bodyBytes, nil
}
