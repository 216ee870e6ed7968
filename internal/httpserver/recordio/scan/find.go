package scan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/recordclient"
)

const (
	// LeaderWait is how long a read that has no records waits for the leaders that failed it. It
	// covers the first election of a new topic.
	LeaderWait = 500 * time.Millisecond
	// findTimeout limits the time until Find has its batch.
	findTimeout = 10 * time.Second
)

// Errors of reading one record.
var (
	ErrNoRecord   = errors.New("no record has this offset")
	ErrUnreadable = errors.New("the record's batch cannot be decoded")
	// ErrUnavailable means that a partition cannot be read now.
	ErrUnavailable = errors.New("cannot read the record now")
)

// Find fetches one record and passes it to visit, which must return false.
func (s *Scanner) Find(ctx context.Context, topic string, partition int32, offset int64, visit recordclient.Visitor) error {
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()

	for began := s.source.now(); ; {
		if err := s.Refresh(ctx, topic); err != nil {
			return err
		}
		if err := s.Metadata.CheckPartition(partition); err != nil {
			return err
		}

		sp := &recordclient.Span{Partition: partition, Next: offset, Until: offset + 1}
		s.Renew()
		s.Scan(ctx, []*recordclient.Span{sp}, 0, visit)

		switch {
		case sp.Stopped:
			return nil
		case sp.Done() && sp.Err == nil, errors.Is(sp.Err, kerr.OffsetOutOfRange):
			return ErrNoRecord
		case errors.Is(sp.Err, kerr.TopicAuthorizationFailed):
			return fmt.Errorf("read topic %s: %w", topic, adminclient.Simplify(sp.Err))
		case s.source.now().Sub(began) >= LeaderWait || !recordclient.Pause(ctx):
			return fmt.Errorf("%w: partition %d: %v", ErrUnavailable, partition, adminclient.Simplify(cmp.Or(sp.Err, adminclient.ErrMissingResult))) //nolint:errorlint // the cause must not decide the status
		}
	}
}
