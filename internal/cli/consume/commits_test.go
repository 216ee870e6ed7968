package consume

import (
	"bytes"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"pgregory.net/rapid"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// In any order of printing, flushing, reading and revoking, the offsets that are ready to commit
// are exactly those after the records that the reader has taken in full. A partition that comes
// back from a rebalance continues after the printed records, unless its committed offset has
// changed.
func TestProgressFollowsTheReader(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var pipe bytes.Buffer
		out := newOutput(&pipe, func() (int64, bool) { return int64(pipe.Len()), false }, time.Now)
		out.paced = pacingMax
		p := newCommitTracker(out)
		var printed []pendingCommit
		var read int64
		want := make(map[topicPartition]kgo.EpochOffset)
		partitions, offset := rapid.SampledFrom([]topicPartition{{Topic: "a", Partition: 0}, {Topic: "a", Partition: 1}, {Topic: "b", Partition: 0}}), int64(0)
		t.Repeat(map[string]func(*rapid.T){
			"print": func(t *rapid.T) {
				_ = out.print(t.Context(), make([]byte, rapid.IntRange(0, 2*cmdutil.PipeWriteBytes).Draw(t, "size")))
				offset++
				c := pendingCommit{out.bytes, partitions.Draw(t, "partition"), kgo.EpochOffset{Offset: offset}}
				p.add(c.partition, c.offset)
				printed = append(printed, c)
			},
			"flush": func(*rapid.T) { _ = out.flush() },
			"read":  func(t *rapid.T) { read += int64(len(pipe.Next(rapid.IntRange(0, pipe.Len()).Draw(t, "bytes")))) },
			"revoke": func(t *rapid.T) {
				partition := partitions.Draw(t, "partition")
				last, uncommitted := want[partition]
				for _, c := range printed {
					if c.partition == partition {
						last, uncommitted = c.offset, true
					}
				}
				p.suspend([]topicPartition{partition})
				if offset, ok := p.uncommitted()[partition]; ok {
					t.Fatalf("a revoked partition is ready to commit %v", offset)
				}
				committed := kgo.EpochOffset{Offset: p.stored[partition]}
				switch rapid.SampledFrom([]string{"kept", "moved", "reset"}).Draw(t, "outcome") {
				case "kept":
					if !uncommitted {
						last = committed
					}
					if repeats, at := p.release([]topicPartition{partition}), p.resume(partition, committed); repeats || at != last {
						t.Fatalf("resumes at %v, repeats = %v; want %v", at, repeats, last)
					}
					return
				case "moved":
					if repeats := p.release(nil); repeats != uncommitted {
						t.Fatalf("repeats = %v, want %v", repeats, uncommitted)
					}
				case "reset":
					committed.Offset--
					if at := p.resume(partition, committed); at != committed {
						t.Fatalf("resumes at %v, want %v", at, committed)
					}
				}
				delete(want, partition)
				printed = slices.DeleteFunc(printed, func(c pendingCommit) bool { return c.partition == partition })
			},
			"": func(t *rapid.T) {
				for ; len(printed) > 0 && printed[0].bytes <= read; printed = printed[1:] {
					want[printed[0].partition] = printed[0].offset
				}
				if got := p.uncommitted(); !maps.Equal(got, want) || p.unread() != (len(printed) > 0) {
					t.Fatalf("after %d bytes: ready %v, unread = %v; want %v, pending %v", read, got, p.unread(), want, printed)
				}
			},
		})
	})
}
