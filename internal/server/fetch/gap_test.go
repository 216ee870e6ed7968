package fetch_test

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The batches of a response are written as FIRST-LAST, and a gap marker as mOFFSET/LEADER_EPOCH. So
// "0-1 m4/3" is a batch with the offsets 0 and 1, and then a gap marker at offset 4 with epoch 3.

// gappedBatch returns a batch of five offsets with records at deltas 0 and 2.
func gappedBatch(codec codectest.Codec) []byte {
	b := rawclient.Plain([]byte("a"), []byte("b"), []byte("c")).Bytes()
	size := (len(b) - batch.HeaderSize) / 3
	b = slices.Delete(b, batch.HeaderSize+size, batch.HeaderSize+2*size)
	binary.BigEndian.PutUint32(b[rawclient.FieldBatchLength:], uint32(len(b)-rawclient.FieldLeaderEpoch))
	binary.BigEndian.PutUint32(b[rawclient.FieldLastOffsetDelta:], 4)
	binary.BigEndian.PutUint32(b[rawclient.FieldCount:], 2)
	return codec.Compress(kafkatest.Seal(b))
}

// describeBatches lists the offsets of each batch in a response, as FIRST-LAST or as mOFFSET/EPOCH
// for a gap marker. It verifies their checksums.
func describeBatches(t *testing.T, resp *kmsg.FetchResponse) string {
	t.Helper()
	var words []string
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			for rest := p.RecordBatches; len(rest) > 0; {
				h, fault := batch.CheckFetched(rest)
				if fault != batch.FaultNone {
					t.Fatalf("after the batches %v: %v", words, fault)
				}

				word := fmt.Sprintf("%d-%d", h.BaseOffset, h.LastOffset())
				if h.IsGapMarker() {
					word = fmt.Sprintf("m%d/%d", h.BaseOffset, int32(h.Term))
				}
				words = append(words, word)
				rest = rest[h.Size:]
			}
		}
	}
	return strings.Join(words, " ")
}

// endingInGap is a log, and the batches that a fetch from each offset must return.
type endingInGap struct {
	name    string
	batches [][]byte
	want    map[int64]string
}

func logsEndingInGaps() []endingInGap {
	plain := func() []byte { return kafkatest.Plain(2, "a") }
	innerGap := gappedBatch(kafkatest.Codec("none"))
	batch.SetLastOffset(innerGap, 2)

	logs := []endingInGap{
		{name: "filler", batches: [][]byte{plain(), batch.NewFiller(0, 999)},
			want: map[int64]string{0: "0-1 2-2 m1001/3", 2: "2-2 m1001/3", 3: "m1001/3", 1001: "m1001/3"}},
		{name: "filler of one offset", batches: [][]byte{plain(), batch.NewFiller(0, 0)},
			want: map[int64]string{0: "0-1 2-2", 2: "2-2"}},
		{name: "record at the last offset", batches: [][]byte{innerGap},
			want: map[int64]string{0: "0-2", 1: "0-2", 2: "0-2"}},
		{name: "record behind the gap", batches: [][]byte{gappedBatch(kafkatest.Codec("none")), plain()},
			want: map[int64]string{0: "0-4 5-6", 3: "5-6"}},
	}
	for _, codec := range codectest.Codecs {
		logs = append(logs, endingInGap{name: codec.Name, batches: [][]byte{gappedBatch(codec), gappedBatch(codec)},
			want: map[int64]string{0: "0-4 5-7 m9/3", 3: "5-7 m9/3", 7: "5-7 m9/3", 8: "m9/3", 9: "m9/3"}})
	}
	return logs
}

// A gap marker takes the consumer to the end at once, from a leader or a follower, at both isolation
// levels, and with or without a session.
func TestGapAtTheLogEndEndsWithAMarker(t *testing.T) {
	for _, log := range logsEndingInGaps() {
		for _, rack := range []string{"", "a"} {
			node := withRacks()
			if rack != "" {
				node = following()
			}
			p := node.At("t", 0)
			p.Data, p.Batches = nil, nil
			p.SetStatus(func(s *partition.Status) { s.LogStart, s.HighWatermark, s.NextOffset = 0, 0, 0 })
			for _, b := range log.batches {
				p.Append(slices.Clone(b))
			}

			servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
				for level := range int8(2) {
					for _, sessionEpoch := range []int32{-1, 0} {
						for from, want := range log.want {
							req := kafkatest.Fetch(11, from)
							req.Rack, req.IsolationLevel, req.SessionEpoch, req.MaxWaitMillis = rack, level, sessionEpoch, 5000

							began := time.Now()
							got := describeBatches(t, kafkatest.Ask[*kmsg.FetchResponse](c, req))
							if took := time.Since(began); got != want || took != 0 {
								t.Errorf("%s, rack %q, isolation level %d, from offset %d: %q after %v, want %q at once",
									log.name, rack, level, from, got, took, want)
							}
						}
					}
				}
			})
		}
	}
}

// The marker comes with its batch whatever the limits. A partition that has no room for its marker
// gets it in the next response of its session.
func TestGapMarkersWithinSmallLimits(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 2)
	node.At("t", 0).Append(gappedBatch(kafkatest.Codec("gzip")))
	node.At("t", 1).Append(gappedBatch(kafkatest.Codec("gzip")))
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		var id int32
		for epoch, x := range []struct{ words, want string }{
			{"t/0@0 t/1@3", "0-2 m4/3"},
			{"t/0@5", "m4/3"},
			{"t/1@5", ""},
		} {
			req := kafkatest.SessionFetch(13, id, int32(epoch), x.words)
			req.MaxBytes = 1
			resp := kafkatest.Ask[*kmsg.FetchResponse](c, req)
			if id = resp.SessionID; describeBatches(t, resp) != x.want {
				t.Errorf("request %d: %q, want %q", epoch, describeBatches(t, resp), x.want)
			}
		}
	})
}

// An open transaction makes a gap the end for read_committed only.
func TestGapBeforeTheLastStableOffsetEndsWithAMarker(t *testing.T) {
	node, p := withWords("")
	p.Append(gappedBatch(kafkatest.Codec("none")))
	appendWords(p, "1")
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		for level, want := range [][2]string{{"0-4 5-5", "5-5"}, {"0-2 m4/3", "m4/3"}} {
			for i, from := range []int64{0, 3} {
				req := kafkatest.Fetch(17, from)
				req.IsolationLevel = int8(level)
				if got := describeBatches(t, kafkatest.Ask[*kmsg.FetchResponse](c, req)); got != want[i] {
					t.Errorf("isolation level %d, from offset %d: %q, want %q", level, from, got, want[i])
				}
			}
		}
	})
}

// kafka-go and kafka-python 2.0.2 would return a marker as a record.
func TestOldFetchVersionsGetNoGapMarker(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	node.At("t", 0).Append(gappedBatch(kafkatest.Codec("none")))
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		for version := int16(4); version <= 10; version++ {
			for _, from := range []int64{0, 4} {
				if got := describeBatches(t, kafkatest.Ask[*kmsg.FetchResponse](c, kafkatest.Fetch(version, from))); got != "0-4" {
					t.Errorf("v%d from offset %d: %q, want the stored batch", version, from, got)
				}
			}
		}
	})
}

// A batch without records at or after the fetch offset is skipped. For a client without markers, it
// is returned at the log end only after the wait, which a new batch ends.
func TestFetchFromTrailingGap(t *testing.T) {
	const maxWait = 5 * time.Second
	for _, codec := range codectest.Codecs {
		node := fakenode.New()
		node.AddTopic("t", 1)
		p := node.At("t", 0)
		p.Append(gappedBatch(codec))
		p.Append(gappedBatch(codec))
		servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
			var id, epoch int32
			expect := func(from, wantBase batch.Offset, wantWait time.Duration) {
				req := kafkatest.SessionFetch(10, id, epoch, fmt.Sprint("t/0@", from))
				req.MaxWaitMillis, req.Topics[0].Partitions[0].PartitionMaxBytes = int32(maxWait.Milliseconds()), 1
				began := time.Now()
				resp := kafkatest.Ask[*kmsg.FetchResponse](c, req)
				id, epoch = resp.SessionID, epoch+1
				h, ok := batch.ParseHeader(resp.Topics[0].Partitions[0].RecordBatches)
				if took := time.Since(began); !ok || h.BaseOffset != wantBase || took != wantWait {
					t.Errorf("%s, from offset %d: batch %+v after %v, want base offset %d after %v", codec.Name, from, h, took, wantBase, wantWait)
				}
			}
			for from, base := range []batch.Offset{0, 0, 0, 5, 5, 5, 5, 5} {
				expect(batch.Offset(from), base, 0)
			}
			expect(8, 5, maxWait)
			expect(9, 5, maxWait)
			time.AfterFunc(time.Second, func() { p.Append(kafkatest.Plain(1, "d")) })
			expect(8, 10, time.Second)
		})
	}
}

// A batch that offers no record must not take the response's room from a later partition.
func TestLastGapDelaysNoOtherPartition(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 2)
	node.At("t", 0).Append(gappedBatch(kafkatest.Codec("none")))
	node.At("t", 1).Append(kafkatest.Plain(1, "a"))
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		req := kafkatest.SessionFetch(10, 0, 0, "t/0@3 t/1@0")
		req.MaxWaitMillis, req.MaxBytes = 5000, 1
		began := time.Now()
		got, _ := formatSessionFetch(t, kafkatest.Ask[*kmsg.FetchResponse](c, req))
		if want, took := "t/0:0<5 t/1:0<1[0-0]", time.Since(began); got != want || took != 0 {
			t.Errorf("got %q after %v, want %q at once", got, took, want)
		}
	})
}
