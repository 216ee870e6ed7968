package sharefetch

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

func mustDecode(t *testing.T, b []byte) *decoded {
	t.Helper()
	h, _ := batch.ParseHeader(b)
	d, err := newDecoded(b, h, b[batch.HeaderSize:])
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// The batches are long enough for the index, and a search must not go back to bytes that are overwritten.
func TestTrimInPlaceKeepsExactlyTheChosenRecords(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		letters := []byte(strings.Repeat("x", 300))
		var chosen share.Ranges
		oneIn := 1 + random.IntN(60)
		for i := range letters {
			switch offset := batch.Offset(1000 + i); {
			case seed%2 == 0 && random.IntN(3) == 0:
				letters[i] = '.'
			case random.IntN(oneIn) == 0:
				chosen = append(chosen, share.Range{First: offset, Next: offset + 1})
			}
		}

		b := sparseBatch(1000, string(letters))
		trimmed := mustDecode(t, b).appendTrimmed(b[:0], chosen)
		if got := offsetsIn(t, trimmed); !slices.Equal(got, eachOffset(chosen)) {
			t.Fatalf("seed %d: records = %v, want %s", seed, got, formatRanges(chosen))
		}
	}
}

func TestCacheDropsItsOldestBatchesAtItsLimitAndAfterItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c batchCache
		c.init(50_000, time.Now)
		add := func(base batch.Offset, records int) {
			c.add(logView{}, mustDecode(t, sparseBatch(base, strings.Repeat("x", records))))
		}
		want := func(bases ...batch.Offset) {
			t.Helper()
			synctest.Wait()
			var got []batch.Offset
			for base := batch.Offset(10_000); base < 90_000; base += 10_000 {
				if _, content := c.find(logView{}, base+1); content != nil {
					got = append(got, base)
				}
			}
			if !slices.Equal(got, bases) {
				t.Errorf("cached batches = %v, want %v", got, bases)
			}
		}

		// A record takes about 14 bytes, so three of these fit.
		for _, base := range []batch.Offset{30_000, 10_000, 10_000, 40_000} {
			add(base, 1000)
		}
		want(10_000, 30_000, 40_000)

		time.Sleep(cacheTime / 2)
		add(20_000, 1000)
		add(50_000, 10)   // too small
		add(60_000, 2000) // too large
		want(10_000, 20_000, 40_000)

		add(30_000, 1000) // replaces its header
		want(20_000, 30_000, 40_000)

		time.Sleep(cacheTime / 2)
		want(20_000, 30_000)
		time.Sleep(cacheTime / 2)
		want()
		if c.bytes != 0 || len(c.views) != 0 || c.expiring {
			t.Errorf("the empty cache has %d bytes and %d views; expiring = %t", c.bytes, len(c.views), c.expiring)
		}
	})
}

func TestCacheLimitsItsHeaders(t *testing.T) {
	var c batchCache
	c.init(40*cachedBatchBytes, time.Now)
	for offset := range batch.Offset(100) {
		c.addHeader(logView{}, batch.Header{BaseOffset: offset})
	}

	if kept := c.views[logView{}]; len(kept) != 10 || kept[0].header.BaseOffset != 90 {
		t.Errorf("the cache has %d headers from offset %d, want the last 10", len(kept), kept[0].header.BaseOffset)
	}
}

// Fetches of ten records go round the partitions, each of which has one compressed batch.
func TestUnorderedQueueDecompressesABatchOnceWhateverTheCacheHolds(t *testing.T) {
	plain := sparseBatch(0, strings.Repeat("x", 1000))
	stored := kafkatest.Codec("zstd").Compress(plain)
	for name, limit := range map[string]int{"one batch is too large": 2 * len(plain), "all are too large together": 4 * len(plain)} {
		synctest.Test(t, func(t *testing.T) {
			const partitions = 6
			trimmer := newTrimmer()
			trimmer.decompressors = request.NewDecompressors(memlimit.Plan{})
			trimmer.cache.init(int64(limit), time.Now)

			for fetch := range 20 * partitions {
				trimmer.view.term = batch.Term(fetch % partitions)
				first := batch.Offset(fetch / partitions * 10)
				d := newDescription(offsets(first, first+9), share.Secret{}, 10, false)
				described := trimmer.keepDescribed(nil, stored, nil, &d)

				sent := trimmer.keepAcquired(described, []share.Acquired{{Range: d.records[0]}})
				if !slices.Equal(sent, stored) && !slices.Equal(offsetsIn(t, sent), eachOffset(offsets(first, first+9))) {
					t.Fatalf("%s: fetch %d has neither the stored batch nor its ten records", name, fetch)
				}
			}

			if got, want := trimmer.decompressedBytes, partitions*(len(plain)-batch.HeaderSize); got != want {
				t.Errorf("%s: decompressed %d bytes, want %d", name, got, want)
			}
		})
	}
}
