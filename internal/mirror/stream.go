package mirror

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/mirror/mirrorrules"
)

// stream is the copying of a partition from a successful check until the next error.
type stream struct {
	*partition
	sourceID, mirrorID [16]byte
	sourceEpoch        int32
	fetcher            *fetcher
	sender             *sender

	// These are only for the fetcher's goroutine.
	converter *mirrorrules.Converter
	reported  reportedOffsets

	// rejected means that a batch was not stored, so the queued ones are not sent. One that is in
	// flight is still stored if another copier has supplied those before it. They may be from a log
	// that the source has lost since, so the next check also compares at handoverOffset.
	rejected bool
}

func (s *stream) ended() bool { return s.partition.stream != s }

// caughtUp reports whether the stream has read up to the last stable offset of its latest fetch.
func (s *stream) caughtUp() bool { return s.converter.Next() >= s.lastStable }

// reportedOffsets are those of the latest response that has named a stream.
type reportedOffsets struct{ logStart, lastStable, highWatermark int64 }

func (o reportedOffsets) row() *kmsg.FetchResponseTopicPartition {
	return &kmsg.FetchResponseTopicPartition{LogStartOffset: o.logStart, LastStableOffset: o.lastStable, HighWatermark: o.highWatermark}
}
