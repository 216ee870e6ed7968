package keyindex

import (
	"flag"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

var benchBatch = flag.Int("batch", 256, "keys in each lookup of BenchmarkNewKeys")

// BenchmarkNewKeys looks up, adds, writes and merges keys on the real disk. Use -benchtime 20000000x to
// choose their number.
func BenchmarkNewKeys(b *testing.B) {
	store := prefix.New(prefix.Config{FS: vfs.OS(), Dir: b.TempDir(), Record: func(prefix.Generation) error { return nil }})
	f := &fixture{Index: Open(store.Keys(), NewBudget(512<<20), Options{}), t: b, store: store}
	defer func() { f.Close()() }()
	fps, rows := make([]Fingerprint, *benchBatch), make([]Row, *benchBatch)
	for n := 0; n < b.N; n += len(fps) {
		for i := range fps {
			fps[i] = key(n + i)
			rows[i] = Row{Fingerprint: fps[i], Offset: batch.Offset(n + i)}
		}
		if found, err := f.lookUp(fps); err != nil || len(found) > 0 {
			b.Fatalf("lookup of new keys = %v, %v", found, err)
		}
		f.Add(rows)
		check(b, f.settle())
	}
	s := f.budget.Stats()
	b.ReportMetric(float64(s.Bytes)/float64(b.N), "bytes/key")
	b.ReportMetric(100*float64(s.NewKeysRead)/float64(s.NewKeys), "%read")
}
