package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// AnyNode lets a Source choose the node.
const AnyNode = 0

// Source sends the operations of package adminapi to a cluster, once per call and with a timeout.
// It must be safe for concurrent use. A call is repeated after any error but errors.ErrUnsupported
// and ErrDenied.
type Source interface {
	ReadMetadata(ctx context.Context, a adminapi.ReadMetadataArguments) (adminapi.Chunk, error)
	DescribeLog(ctx context.Context, node int32, a adminapi.DescribeLogArguments) (adminapi.LogRange, error)
	ReadLog(ctx context.Context, node int32, a adminapi.ReadLogArguments) (adminapi.Chunk, error)
	PauseCommits(ctx context.Context) (adminapi.Pause, error)
	ResumeCommits(ctx context.Context, p adminapi.Pause) error
	DescribeEnds(ctx context.Context, node int32, a adminapi.DescribeEndsArguments) (adminapi.Ends, error)
}

// ErrUnavailable means that the cluster did not supply something within Options.Timeout.
var ErrUnavailable = errors.New("unavailable")

// ErrDenied means that the caller may not read the cluster's logs.
var ErrDenied = errors.New("access denied")

// unavailable marks an error as one that may pass.
func unavailable(err error) error {
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, ErrDenied) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrUnavailable, err)
}

// readChunks returns all the chunks of a result as one.
func readChunks(read func(skip int) (adminapi.Chunk, error)) (adminapi.Chunk, error) {
	whole, err := read(0)
	for err == nil && !whole.Gone && len(whole.Data) < int(min(whole.Total, wholeBytesMax)) {
		var next adminapi.Chunk
		next, err = read(len(whole.Data))
		if err == nil && (next.Checksum != whole.Checksum || len(next.Data) == 0) {
			err = errors.New("the data changed while it was read")
		}
		whole.Data = append(whole.Data, next.Data...)
	}

	if err == nil && !whole.Gone && (len(whole.Data) == 0 || adminapi.Checksum(whole.Data) != whole.Checksum) {
		err = errors.New("the response does not match its checksum")
	}
	if err != nil {
		return adminapi.Chunk{}, unavailable(err)
	}
	return whole, nil
}

// retryInterval is the pause after an ErrUnavailable.
const retryInterval = 100 * time.Millisecond

// retry repeats attempt while it fails with ErrUnavailable, until it has made no progress for the
// timeout.
func (r *run) retry(ctx context.Context, attempt func() (progressed bool, err error)) error {
	for since := r.Now(); ; {
		progressed, err := attempt()
		switch {
		case err != nil && ctx.Err() != nil:
			return context.Cause(ctx)
		case !errors.Is(err, ErrUnavailable):
			return err
		case progressed:
			since = r.Now()
		case r.Now().Sub(since) >= time.Duration(r.timeout.Load()):
			return err
		}

		select {
		case <-ctx.Done():
		case <-r.After(retryInterval):
		}
	}
}
