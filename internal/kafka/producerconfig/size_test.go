package producerconfig

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"
)

// BatchBytes agrees with kmsg's encoding of a single-record batch.
func TestBatchBytesMatchesEncodedSize(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		length := rapid.OneOf(rapid.IntRange(0, 300), rapid.IntRange(8000, 8400), rapid.IntRange(1<<20-100, 1<<20+100))
		r := kmsg.NewRecord()
		r.Value = make([]byte, length.Draw(t, "value"))
		if rapid.Bool().Draw(t, "with key") {
			r.Key = make([]byte, length.Draw(t, "key"))
		}
		for range rapid.IntRange(0, 3).Draw(t, "headers") {
			r.Headers = append(r.Headers, kmsg.Header{Key: "name", Value: make([]byte, rapid.IntRange(0, 200).Draw(t, "header"))})
		}
		sent := &kgo.Record{Key: r.Key, Value: r.Value}
		// minus the length field, which is still 0 and takes one byte
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		const header, lengthBefore = 61, 4
		for i := range r.Headers {
			sent.Headers = append(sent.Headers, kgo.RecordHeader{Key: r.Headers[i].Key, Value: r.Headers[i].Value})
		}
		if got, want := BatchBytes(sent), lengthBefore+header+len(r.AppendTo(nil)); got != want {
			t.Fatalf("BatchBytes() = %d, want %d", got, want)
		}
	})
}
