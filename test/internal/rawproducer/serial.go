package rawproducer

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Serial is the producer of tests that script each step. It writes batches of one record to one
// partition, so batch n has sequence n. The test chooses the connection and when to retry.
type Serial struct {
	ID        batch.ProducerID
	Topic     rawclient.Topic
	Partition int32
	// Value returns the record of batch n, which must be the same for each retry.
	Value func(n int) []byte
	// Timeout is the timeout sent in produce requests. 0 keeps rawclient's default.
	Timeout time.Duration
	// Stamped gives each batch the time of its creation as its timestamp, instead of 0.
	Stamped bool
	// Offsets has the offset of each batch so far, or -1 until it is known.
	Offsets []batch.Offset

	timestamps []int64
}

// Next adds a batch without sending it, and returns its number.
func (s *Serial) Next() int {
	s.Offsets = append(s.Offsets, -1)
	s.timestamps = append(s.timestamps, time.Now().UnixMilli())
	return len(s.Offsets) - 1
}

// Batch encodes batch n.
func (s *Serial) Batch(n int) []byte {
	b := rawclient.Idempotent(s.ID, 0, batch.Sequence(n), s.Value(n))
	if s.Stamped {
		b.Timestamp = s.timestamps[n]
	}
	return b.Bytes()
}

// Last returns the requests for the last count batches, oldest first.
func (s *Serial) Last(count int) (reqs []kmsg.Request) {
	for n := len(s.Offsets) - count; n < len(s.Offsets); n++ {
		reqs = append(reqs, produceRequest(s.Topic, s.Partition, s.Batch(n), s.Timeout))
	}
	return reqs
}

// Receive reads the response to batch n. An error code is returned as a wrapped *kerr.Error, and
// an offset other than the known one as ErrInvalidResponse.
func (s *Serial) Receive(conn *rawclient.Client, n int) error {
	result, err := rawtest.ReceiveProduce(conn)
	switch {
	case err != nil:
		return err
	case result.Code != 0:
		return fmt.Errorf("batch %d: %w %s", n, kerr.ErrorForCode(result.Code), result.Text)
	case result.Base < 0, s.Offsets[n] >= 0 && s.Offsets[n] != result.Base:
		return fmt.Errorf("%w: batch %d has offset %d, want %d", ErrInvalidResponse, n, result.Base, s.Offsets[n])
	}
	s.Offsets[n] = result.Base
	return nil
}

// Send sends batch n and receives its response.
func (s *Serial) Send(conn *rawclient.Client, n int) error {
	if err := conn.Send(produceRequest(s.Topic, s.Partition, s.Batch(n), s.Timeout)); err != nil {
		return err
	}
	return s.Receive(conn, n)
}
