package recordio

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

const (
	// chunkBytes is the most of a value that is held outside the budgets while a client takes it.
	chunkBytes = 256 << 10
	// holdTurn is how long a download keeps its batch although other operations wait for memory.
	holdTurn = 250 * time.Millisecond
	// findTimeout limits the time until a download has its batch, at first and after each turn.
	findTimeout = 10 * time.Second
)

// Errors of CopyValue.
var (
	ErrNoRecord   = errors.New("no record has this offset")
	ErrNullValue  = errors.New("the record's value is null")
	ErrUnreadable = errors.New("the record's batch cannot be decoded")
)

// download is one call of CopyValue.
type download struct {
	scanner
	open  func(size int) io.Writer
	w     io.Writer // nil until the record is found
	size  int
	sent  int // bytes passed to w
	chunk []byte
	// writing gets the result of the write in progress. It is nil if there is none.
	writing chan error
	err     error
	writers panics.Group
}

// CopyValue writes the value of one record to the writer that open returns for its size in bytes.
// open is called at most once, and not if the record is missing or its value null. Unless
// uncommitted is set, a record of an open or aborted transaction is missing.
//
// A write may block for as long as its client likes. If other operations wait for memory meanwhile,
// CopyValue releases the batch, and fetches it again when the write has returned.
func (s *Store) CopyValue(ctx context.Context, caller *Caller, topic string, partition int32, offset int64, uncommitted bool, open func(size int) io.Writer) error {
	d := download{scanner: scanner{store: s, caller: caller, uncommitted: uncommitted}, open: open}
	defer d.close()
	defer d.writers.Wait() // no write may outlive the request

	for d.err == nil && (d.w == nil || d.sent < d.size) {
		err := d.find(ctx, topic, partition, offset, d.write)
		if d.writing != nil {
			d.err, d.writing = <-d.writing, nil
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
func (s *Store) DecodeValue(ctx context.Context, caller *Caller, topic string, partition int32, offset int64, uncommitted bool,
	schemas *schemaregistry.Decoder, reserve func(bytes int64) error,
) (string, error) {
	sc := scanner{store: s, caller: caller, uncommitted: uncommitted}
	defer sc.close()
	// No wait may hold the batch. So the visitor uses only a known schema, and each wait is
	// followed by another fetch.
	ended, end := context.WithCancel(ctx)
	end()
	for waited, reserved := false, false; ; {
		var d *Decoded
		var header []byte
		var valueErr error
		err := sc.find(ctx, topic, partition, offset, func(_ *span, e *entry) bool {
			if valueErr = checkValue(e); valueErr == nil {
				d, header = decode(ended, schemas, e.Value, schemaregistry.JSONBytesMax), bytes.Clone(e.Value[:min(len(e.Value), 5)])
			}
			return false
		})
		switch {
		case err != nil || valueErr != nil:
			return "", cmp.Or(err, valueErr)
		case d == nil:
			return "", fmt.Errorf("%w: it is not in the wire format of a schema registry", ErrNotDecodable)
		case d.err == errNoSchemaYet && !waited:
			limited, cancel := context.WithTimeout(ctx, registryWait)
			err, waited = decode(limited, schemas, header, 0).unavailable(), true
			cancel()
		case d.unavailable() != nil:
			err = d.err
		case d.err != nil:
			err = fmt.Errorf("%w: %w", ErrNotDecodable, d.err)
		default:
			size := writeEscaped(io.Discard, d.JSON)
			if size <= chunkBytes || reserved {
				var text strings.Builder
				text.Grow(size)
				writeEscaped(&text, d.JSON)
				return text.String(), nil
			}
			err, reserved = reserve(int64(size)), true
		}
		if err != nil {
			return "", err
		}
	}
}

func checkValue(e *entry) error {
	switch {
	case e.unreadable:
		return ErrUnreadable
	case e.Value == nil:
		return ErrNullValue
	}
	return nil
}

// find fetches one record and passes it to visit, which must return false.
func (s *scanner) find(ctx context.Context, topic string, partition int32, offset int64, visit visitor) error {
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	for began := s.store.now(); ; {
		if err := s.refresh(ctx, topic); err != nil {
			return err
		}
		if err := s.topic.checkPartition(partition); err != nil {
			return err
		}
		sp := &span{partition: partition, next: offset, until: offset + 1}
		s.renew()
		s.scan(ctx, []*span{sp}, 0, visit)
		switch {
		case sp.stopped:
			return nil
		case sp.done() && sp.err == nil, errors.Is(sp.err, kerr.OffsetOutOfRange):
			return ErrNoRecord
		case errors.Is(sp.err, kerr.TopicAuthorizationFailed):
			return fmt.Errorf("read topic %s: %w", topic, adminclient.Simplify(sp.err))
		case s.store.now().Sub(began) >= leaderWait || !pause(ctx):
			return fmt.Errorf("%w: partition %d: %v", ErrUnavailable, partition, adminclient.Simplify(cmp.Or(sp.err, adminclient.ErrMissingResult))) //nolint:errorlint // the cause must not decide the status
		}
	}
}

// ErrUnavailable means that a partition cannot be read now.
var ErrUnavailable = errors.New("cannot read the record now")

// write is the visitor of the record. It writes the value until its end or until the memory is
// wanted, and may leave a write in progress.
func (d *download) write(_ *span, e *entry) bool {
	d.err = checkValue(e)
	switch {
	case d.err != nil:
	case d.w == nil:
		d.w, d.size, d.chunk = d.open(len(e.Value)), len(e.Value), make([]byte, min(len(e.Value), chunkBytes))
	case len(e.Value) != d.size: // an operator has given up the record, and its offset was used again
		d.err = ErrNoRecord
	}
	turns := time.NewTicker(holdTurn)
	defer turns.Stop()
	for d.err == nil && d.sent < d.size {
		if d.writing == nil {
			chunk, writing := d.chunk[:copy(d.chunk, e.Value[d.sent:])], make(chan error, 1)
			d.sent, d.writing = d.sent+len(chunk), writing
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
			if d.store.memory.wanted() {
				return false
			}
		}
	}
	return false
}
