package api

import (
	"bytes"
	"testing"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/produce"
)

func TestAppendStoredAgreesWithMarshal(t *testing.T) {
	for _, r := range []produce.Result{{}, {Offset: -1, Partition: 7, Duplicate: true}, {Offset: 1 << 62, Duplicate: true, Conflict: true}} {
		if got, want := appendStored(nil, []byte(`"t"`), &r), appendJSON(nil, r.Stored("t")); !bytes.Equal(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func BenchmarkAppendStored(b *testing.B) {
	var out []byte
	result, topic := &produce.Result{Offset: 1234567}, []byte(`"payments"`)
	b.Run("fast", func(b *testing.B) {
		for b.Loop() {
			out = appendStored(out[:0], topic, result)
		}
	})
	b.Run("plain", func(b *testing.B) {
		for b.Loop() {
			out = appendJSON(out[:0], result.Stored("payments"))
		}
	})
}
