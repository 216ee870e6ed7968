package kafkatest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// FormatFetch formats each partition as partition:code<highWatermark[first-last]..., with one
// offset range per batch.
func FormatFetch(t *testing.T, resp *kmsg.FetchResponse) string {
	t.Helper()
	var b strings.Builder
	if resp.ErrorCode != 0 || resp.SessionID != 0 {
		fmt.Fprintf(&b, "error %d session %d ", resp.ErrorCode, resp.SessionID)
	}
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			fmt.Fprintf(&b, "%d:%d", p.Partition, p.ErrorCode)
			if p.ErrorCode == 0 {
				fmt.Fprintf(&b, "<%d", p.HighWatermark)
			}
			for rest := p.RecordBatches; len(rest) > 0; {
				h, err := batch.CheckStored(rest)
				if err != nil {
					t.Fatalf("partition %d: %v", p.Partition, err)
				}
				fmt.Fprintf(&b, "[%d-%d]", h.BaseOffset, h.LastOffset())
				rest = rest[h.Size:]
			}
			b.WriteByte(' ')
			if p.LastStableOffset != p.HighWatermark || p.PreferredReadReplica != -1 && resp.Version >= 11 || len(p.AbortedTransactions) > 0 {
				t.Errorf("unexpected partition %+v", p)
			}
		}
	}
	return strings.TrimSpace(b.String())
}

// WantFetched checks a Fetch response against the format of FormatFetch.
func WantFetched(t *testing.T, resp kmsg.Response, want string) {
	t.Helper()
	if got := FormatFetch(t, resp.(*kmsg.FetchResponse)); got != want {
		t.Errorf("fetch response = %q, want %q", got, want)
	}
}

// FormatProduce formats each partition as partition:code@baseOffset,logStartOffset.
func FormatProduce(resp *kmsg.ProduceResponse) string {
	var b strings.Builder
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			fmt.Fprintf(&b, "%d:%d@%d,%d ", p.Partition, p.ErrorCode, p.BaseOffset, p.LogStartOffset)
		}
	}
	return strings.TrimSpace(b.String())
}

// WantProduced checks a Produce response against the format of FormatProduce.
func WantProduced(t *testing.T, resp kmsg.Response, want string) {
	t.Helper()
	if got := FormatProduce(resp.(*kmsg.ProduceResponse)); got != want {
		t.Errorf("produce response = %q, want %q", got, want)
	}
}

// ProduceMessage returns the error message of the first partition, or "".
func ProduceMessage(resp kmsg.Response) string {
	p := resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
	if p.ErrorMessage == nil {
		return ""
	}
	return *p.ErrorMessage
}
