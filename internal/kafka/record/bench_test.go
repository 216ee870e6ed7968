package record

import (
	"fmt"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Compare with batch's BenchmarkCheckProduce, whose CRC cost each of these batches also pays.
func BenchmarkCheck(b *testing.B) {
	for _, size := range []int{10, 100, 1 << 10, 10 << 10} {
		b.Run(fmt.Sprintf("record=%d", size), func(b *testing.B) {
			var values [][]byte
			for range 64 << 10 / size {
				values = append(values, make([]byte, size))
			}
			data := rawclient.Plain(values...).Bytes()
			h, _ := batch.ParseHeader(data)
			b.SetBytes(int64(len(data)))
			b.ReportAllocs()
			for b.Loop() {
				if _, err := Check(data[batch.HeaderSize:], h); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(len(values)), "ns/record")
		})
	}
}

// BenchmarkDecompress measures decompressing a 64 KiB batch, and checking its format. Throughput is
// in uncompressed bytes.
func BenchmarkDecompress(b *testing.B) {
	var values [][]byte
	for i := range 300 {
		values = append(values, fmt.Appendf(nil, `{"id":%d,"customer":"c-%d","amount":"%d.%02d","currency":"EUR","state":"paid","note":"%x"}`,
			1000+i, i*7919%1000, i*31%500, i%100, i*i*i*7919*104729))
	}
	raw := rawclient.Plain(values...).Bytes()
	for _, codec := range codectest.Codecs[1:] {
		compressed := codec.Compress(raw)
		h, _ := batch.ParseHeader(compressed)
		b.Run(codec.Name+"-format", func(b *testing.B) {
			b.SetBytes(int64(len(raw)))
			for b.Loop() {
				if err := CheckFormat(h, compressed[batch.HeaderSize:]); err != nil {
					b.Fatal(err)
				}
			}
		})
		b.Run(codec.Name, func(b *testing.B) {
			f := NewDecompressor(8 << 20)
			b.SetBytes(int64(len(raw)))
			b.ReportAllocs()
			for b.Loop() {
				plain, err := f.Decompress(h, compressed[batch.HeaderSize:])
				if err != nil || len(plain) != len(raw)-batch.HeaderSize {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(len(raw))/float64(len(compressed)), "ratio")
		})
	}
}
