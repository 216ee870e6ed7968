package wire

import (
	"bytes"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestFetchResponseEachVersion(t *testing.T) {
	records := make([]byte, 1<<21+10)
	for i := range records {
		records[i] = byte(i * 7)
	}
	// Each pair is the size passed to BeginPartition and the actual size of the records.
	sizes := [][2]int{{0, 0}, {100, 100}, {126, 127}, {127, 126}, {0, 127}, {20000, 100}, {20000, 16383}, {16383, 16382}, {1 << 21, 0}, {0, 1 << 21}}
	for v := int16(4); v <= 17; v++ {
		want := kmsg.NewFetchResponse()
		want.Version, want.ErrorCode, want.SessionID = v, 70, 1<<30+5
		if v < 7 {
			want.ErrorCode, want.SessionID = 0, 0
		}
		e := FetchEncoder{Version: v, Dst: []byte{}}
		e.Begin(70, 1<<30+5, 2)
		for i := range 2 {
			topic := kmsg.NewFetchResponseTopic()
			topic.Topic, topic.TopicID = "name", [16]byte{byte(i)}
			e.Topic(topic.Topic, topic.TopicID, len(sizes))
			for j, size := range sizes {
				p := kmsg.NewFetchResponseTopicPartition()
				p.Partition, p.ErrorCode, p.HighWatermark, p.LogStartOffset = int32(j), int16(i), int64(size[1]), int64(-i)
				p.LastStableOffset, p.PreferredReadReplica = p.HighWatermark/2, []int32{-1, 2}[p.Partition&1]
				p.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{}
				var aborted []AbortedTransaction
				for k := range int64([]int{0, 1, 126, 127}[(i+j)%4]) { // 127 needs a longer compact length
					aborted = append(aborted, AbortedTransaction{1<<40 + k, 3 * k})
					p.AbortedTransactions = append(p.AbortedTransactions, kmsg.FetchResponseTopicPartitionAbortedTransaction{ProducerID: 1<<40 + k, FirstOffset: 3 * k})
				}
				p.RecordBatches = records[:size[1]]
				e.BeginPartition(size[0])
				e.Dst = append(e.Dst, p.RecordBatches...)
				var leader CurrentLeader
				if j%2 == 1 {
					leader = CurrentLeader{int32(i), int32(j)}
				}
				if v >= 16 && j%2 == 1 {
					p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch = leader.ID, leader.Epoch
				}
				var diverging *EpochEnd
				if j%4 == 2 {
					diverging = &EpochEnd{int32(i), int64(j)}
				}
				if v >= 12 && j%4 == 2 {
					p.DivergingEpoch.Epoch, p.DivergingEpoch.EndOffset = diverging.Epoch, diverging.Offset
				}
				e.EndPartition(FetchResult{p.Partition, p.ErrorCode, p.HighWatermark, p.LastStableOffset, p.LogStartOffset, leader, max(p.PreferredReadReplica, 0), diverging, aborted})
				topic.Partitions = append(topic.Partitions, p)
			}
			e.EndTopic()
			want.Topics = append(want.Topics, topic)
		}
		e.End(someEndpoints)
		for _, e := range someEndpoints {
			if v >= 16 {
				want.Brokers = append(want.Brokers, kmsg.FetchResponseBroker{NodeID: e.ID, Host: e.Host, Port: e.Port, Rack: rackOf(e)})
			}
		}
		if got := want.AppendTo(nil); !bytes.Equal(e.Dst, got) {
			t.Errorf("v%d: responses of %d bytes differ, want %d", v, len(e.Dst), len(got))
		}
	}
}

func TestFetchEncoderAllocatesNothingForExactSize(t *testing.T) {
	dst := make([]byte, 0, 4096)
	records := make([]byte, 1000)
	if n := testing.AllocsPerRun(100, func() {
		e := FetchEncoder{Version: 13, Dst: dst[:0]}
		e.Begin(0, 0, 1)
		e.Topic("", [16]byte{1}, 1)
		e.BeginPartition(len(records))
		e.Dst = append(e.Dst, records...)
		e.EndPartition(FetchResult{})
		e.EndTopic()
		e.End(nil)
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
