// Package download returns the value of one record, as it is stored or decoded to JSON.
//
// Neither a slow HTTP client nor a slow schema registry can keep the record's batch from being
// released. A download gives the batch up instead, and fetches it again.
package download

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/recordclient"
)

const (
	// chunkBytes is the most of a value that is held outside the budgets while a client takes it.
	chunkBytes = 256 << 10
	// holdTurn is how long a download keeps its batch although other operations wait for memory.
	holdTurn = 250 * time.Millisecond
)

// ErrNullValue means that the record has no value.
var ErrNullValue = errors.New("the record's value is null")

// Location names one record.
type Location struct {
	Topic     string
	Partition int32
	Offset    int64
	// Uncommitted also finds a record of an open or aborted transaction.
	Uncommitted bool
}

// download is one call of CopyValue.
type download struct {
	source *scan.Source
	open   func(size int) io.Writer
	w      io.Writer // nil until the record is found
	size   int
	sent   int // bytes passed to w
	chunk  []byte
	// writing gets the result of the write in progress. It is nil if there is none.
	writing chan error
	err     error
	writers panics.Group
}

// CopyValue writes the value of one record to the writer that open returns for its size in bytes.
// open is called at most once, and not if the record is missing or its value null.
//
// A write may block for as long as its client likes. If other operations wait for memory meanwhile,
// CopyValue releases the batch, and fetches it again when the write has returned.
func CopyValue(ctx context.Context, source *scan.Source, caller *scan.Caller, at Location,
	open func(size int) io.Writer,
) error {
	sc := source.NewScanner(caller, at.Uncommitted)
	defer sc.Close()

	d := download{source: source, open: open}
	defer d.writers.Wait() // no write may outlive the request

	for d.err == nil && (d.w == nil || d.sent < d.size) {
		err := sc.Find(ctx, at.Topic, at.Partition, at.Offset, d.write)
		if d.writing != nil {
			d.err = <-d.writing
			d.writing = nil
		}
		if err != nil {
			return err
		}
	}
	return d.err
}

// ErrNotDecodable means that a value is not in the wire format, or does not fit its schema.
var ErrNotDecodable = errors.New("the value cannot be decoded")

// DecodeValue returns the JSON of one record's value, with the escapes of escape.JSON. A result
// above chunkBytes first needs the memory for which reserve waits. The errors are those of
// CopyValue, or wrap ErrNotDecodable or schemaregistry.ErrUnavailable.
func DecodeValue(ctx context.Context, source *scan.Source, caller *scan.Caller, at Location,
	schemas *schemaregistry.Decoder, reserve func(bytes int64) error,
) (string, error) {
	sc := source.NewScanner(caller, at.Uncommitted)
	defer sc.Close()

	// No wait may hold the batch. So the visitor uses only a known schema, and each wait is
	// followed by another fetch.
	ended, end := context.WithCancel(ctx)
	end()

	var waited, reserved bool
	for {
		var d *render.Decoded
		var header schemaregistry.Data
		var valueErr error
		err := sc.Find(ctx, at.Topic, at.Partition, at.Offset, func(_ *recordclient.Span, e *recordclient.Entry) bool {
			valueErr = checkValue(e)
			if valueErr == nil {
				value := render.Encoded(at.Topic, &e.Record).Value
				d = render.Decode(ended, schemas, value, schemaregistry.JSONBytesMax)
				header = value.WithoutPayload()
			}
			return false
		})

		switch {
		case err != nil || valueErr != nil:
			return "", cmp.Or(err, valueErr)
		case d == nil:
			return "", fmt.Errorf("%w: it is not in the wire format of a schema registry", ErrNotDecodable)
		case d.Err() == render.ErrNoSchemaYet && !waited:
			limited, cancel := context.WithTimeout(ctx, render.RegistryWait)
			err = render.Decode(limited, schemas, header, 0).Unavailable()
			waited = true
			cancel()
		case d.Unavailable() != nil:
			err = d.Err()
		case d.Err() != nil:
			err = fmt.Errorf("%w: %w", ErrNotDecodable, d.Err())
		default:
			size := render.WriteEscaped(io.Discard, d.JSON)
			if size <= chunkBytes || reserved {
				var text strings.Builder
				text.Grow(size)
				render.WriteEscaped(&text, d.JSON)
				return text.String(), nil
			}
			err = reserve(int64(size))
			reserved = true
		}
		if err != nil {
			return "", err
		}
	}
}

func checkValue(e *recordclient.Entry) error {
	switch {
	case e.Unreadable:
		return scan.ErrUnreadable
	case e.Value == nil:
		return ErrNullValue
	}
	return nil
}

// write is the visitor of the record. It writes the value until its end or until the memory is
// wanted, and may leave a write in progress.
func (d *download) write(_ *recordclient.Span, e *recordclient.Entry) bool {
	d.err = checkValue(e)
	switch {
	case d.err != nil:
	case d.w == nil:
		d.size = len(e.Value)
		d.w = d.open(d.size)
		d.chunk = make([]byte, min(d.size, chunkBytes))
	case len(e.Value) != d.size: // an operator has given up the record, and its offset was used again
		d.err = scan.ErrNoRecord
	}

	turns := time.NewTicker(holdTurn)
	defer turns.Stop()
	for d.err == nil && d.sent < d.size {
		if d.writing == nil {
			// The write gets its own bytes, so that the batch can be released while it blocks.
			n := copy(d.chunk, e.Value[d.sent:])
			chunk := d.chunk[:n]
			d.sent += n

			writing := make(chan error, 1)
			d.writing = writing
			d.writers.Go(func() {
				err := io.ErrShortWrite // if Write panics
				defer func() { writing <- err }()
				_, err = d.w.Write(chunk)
			})
			continue
		}

		select {
		case d.err = <-d.writing:
			d.writing = nil
		case <-turns.C:
			if d.source.MemoryWanted() {
				return false
			}
		}
	}
	return false
}
