package coordination

import "testing"

// PartitionOf agrees with Kafka.
func TestPartitionOf(t *testing.T) {
	for _, x := range []struct {
		group string
		want  int32
	}{
		{"", 0}, {"hello", 99162322 % 50}, {"console-consumer-1", 24}, {"polygenelubricants", 0}, {"grüße", 23}, {"😀", 49},
	} {
		if got := PartitionOf(x.group, 50); got != x.want {
			t.Errorf("PartitionOf(%q) = %d, want %d", x.group, got, x.want)
		}
	}
}

// A large record shares no batch, which could exceed max.message.bytes.
func TestLargeRecordHasItsOwnBatch(t *testing.T) {
	if _, _, n := encode([]Record{{Value: make([]byte, BatchBytes/2)}, {Value: make([]byte, 2*BatchBytes)}}, 1); n != 1 {
		t.Errorf("the batch holds %d records, want 1", n)
	}
}
