package partition

import (
	"bytes"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// The logged counts are those of the segments that are then gone, and each deletion is logged once.
func TestSegmentDeletionIsLoggedWithReason(t *testing.T) {
	setSegmentBytes(t, 5000)
	for reason, configure := range map[string]func(*Settings){
		"time":          func(c *Settings) { c.Retention, c.RetentionBytes = time.Minute, 12_000 },
		"size":          func(c *Settings) { c.Retention, c.RetentionBytes = time.Hour, 12_000 },
		"DeleteRecords": func(*Settings) {},
	} {
		t.Run(reason, func(t *testing.T) {
			s := openWith(t, memfs.New(), 1, configure)
			defer s.close()
			s.fill(7, 0, 40)
			s.do(s.partition.sm.recordAppendTime)
			s.clock.Advance(2 * time.Minute)
			s.fill(7, 40, 1)
			s.settle()
			log := s.captureLog()
			before := s.log.Segments().Segments()
			if reason == "DeleteRecords" {
				_, err := s.partition.DeleteRecords(t.Context(), 22)
				must(t, err)
			}
			s.maintain(raftgroup.TaskRetention)
			s.maintain(raftgroup.TaskRetention)
			segments, size := 0, int64(0)
			for _, segment := range before {
				if segment.First < s.log.Segments().FirstIndex() {
					segments, size = segments+1, size+segment.Bytes
				}
			}
			want := fmt.Sprintf("level=INFO msg=\"segments deleted\" reason=%s segments=%d bytes=%d log_start_offset=%d\n",
				reason, segments, size, s.partition.Status().LogStart)
			if got := log(); got != want {
				t.Errorf("log = %q, want %q", got, want)
			}
		})
	}
}

func TestDeleteRecordsWithinASegmentIsLogged(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	defer s.close()
	s.fill(7, 0, 3)
	log := s.captureLog()
	_, err := s.partition.DeleteRecords(t.Context(), 2)
	must(t, err)
	if got, want := log(), "level=INFO msg=\"log start offset advanced\" reason=DeleteRecords log_start_offset=2\n"; got != want {
		t.Errorf("log = %q, want %q", got, want)
	}
}

// captureLog returns a function that returns the replica's log from now on, without times.
func (s *stack) captureLog() func() string {
	var log bytes.Buffer
	options := &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}}
	s.do(func(time.Time) { s.partition.logger = slog.New(slog.NewTextHandler(&log, options)) })
	return func() (text string) {
		s.do(func(time.Time) { text = log.String() })
		return text
	}
}
