package request

import (
	"testing"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

func TestPanicReleasesItsDecompressor(t *testing.T) {
	b := kafkatest.Zeros(kafkatest.Codec("gzip"), 100)
	h, _ := batch.ParseHeader(b)
	faulty := func(*record.Decompressor, batch.Header, []byte) ([]byte, error) { panic("planted") }

	for name, use := range map[string]func(*Decompressors){
		"in the codec":     func(d *Decompressors) { _ = d.run(nil, faulty, b, h, nil) },
		"over the records": func(d *Decompressors) { _ = d.Decompress(nil, b, h, func([]byte) error { panic("planted") }) },
		"in a large batch": func(d *Decompressors) { _, _, _ = d.DecompressLarge(nil, h) },
	} {
		d := NewDecompressors(memlimit.Plan{})
		if panics.Catch(func() { use(d) }) == nil {
			t.Fatalf("%s: no panic", name)
		}
		if len(d.usual) != cap(d.usual) || d.large.Reserved() != 0 {
			t.Errorf("%s: %d usual and %d large decompressors are still taken", name, cap(d.usual)-len(d.usual), d.large.Reserved())
		}
	}
}
