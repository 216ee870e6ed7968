package keyrules

import (
	"fmt"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// Codecs reuses codecs, which take up to tens of MiB. The garbage collector frees idle ones. The zero
// value is ready for concurrent use.
type Codecs struct {
	// DecompressLarge, if set, decompresses the large batches.
	DecompressLarge record.SharedDecompressor

	filters sync.Pool
}

func (c *Codecs) get() *record.Filter {
	if f, ok := c.filters.Get().(*record.Filter); ok {
		return f
	}
	return record.NewSharingFilter(c.DecompressLarge)
}

func (c *Codecs) put(f *record.Filter) {
	f.Release()
	c.filters.Put(f)
}

// Select calls visit with the record of batch b at each deltas[i], which must ascend. The record is
// valid only during the call. Select fails as Scheme.ExtractBatch does.
func (c *Codecs) Select(b []byte, h batch.Header, deltas []int32, visit func(i int, r record.Record)) error {
	f := c.get()
	defer c.put(f)
	plain, err := f.Parse(b, h)
	if err != nil {
		return err
	}

	i := 0
	for r := range record.All(plain, h) { // Parse has checked them
		if i < len(deltas) && r.Offset == h.BaseOffset+batch.Offset(deltas[i]) {
			visit(i, r)
			i++
		}
	}
	invariant.Check(i == len(deltas), "select records that a batch does not have")
	return nil
}

// Rewrite returns a copy of the mixed batch b without the records of Verdict.Dropped. The codec,
// the offset deltas, the last offset delta and the sequences stay. The max timestamp becomes that
// of the remaining records, so a dropped record neither delays retention nor misleads a lookup by
// time.
//
// The copy is larger than b if the client compressed much better. Above limit bytes, the error
// wraps record.ErrNoRoom. Any other error means malformed records.
func Rewrite(codecs *Codecs, b []byte, h batch.Header, dropped []int32, limit int) ([]byte, batch.Header, error) {
	if len(dropped) == 0 || len(dropped) >= int(h.Count) {
		invariant.Bug("rewrite a batch of %d records without %d", h.Count, len(dropped))
	}

	f := codecs.get()
	defer codecs.put(f)

	rest := dropped
	out, err := f.Drop(b, h, func(r *record.Record) bool {
		if len(rest) > 0 && r.Offset == h.BaseOffset+batch.Offset(rest[0]) {
			rest = rest[1:]
			return false
		}
		return true
	})
	if err != nil {
		return nil, batch.Header{}, err
	}
	invariant.Check(len(rest) == 0, "rewrite a batch without records that it does not have")

	if len(out) > limit {
		return nil, batch.Header{}, fmt.Errorf(
			"%w: expected at most %d bytes without the duplicates, got %d: send smaller batches",
			record.ErrNoRoom, limit, len(out))
	}

	// out belongs to the filter, which returns to the pool.
	rewritten, _ := batch.ParseHeader(out)
	return slices.Clone(out), rewritten, nil
}
