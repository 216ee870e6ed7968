package cleaner

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	testTerm          = 3
	testBaseTimestamp = 1_700_000_000_000
	prefixDir         = "/prefix"
)

var snappy = kafkatest.Codec("snappy")

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// encode builds an uncompressed batch with kmsg, independently of the code under test. It sets the
// offset deltas and lengths of the records.
func encode(base batch.Offset, records ...kmsg.Record) []byte {
	rb := kmsg.RecordBatch{
		FirstOffset: int64(base), PartitionLeaderEpoch: testTerm, Magic: 2, LastOffsetDelta: int32(len(records) - 1),
		FirstTimestamp: testBaseTimestamp, ProducerID: 7, ProducerEpoch: 2, FirstSequence: int32(base), NumRecords: int32(len(records)),
	}
	for i, r := range records {
		r.OffsetDelta = int32(i)
		body := r.AppendTo(nil)[1:] // without the length 0
		rb.Records = append(binary.AppendVarint(rb.Records, int64(len(body))), body...)
		rb.MaxTimestamp = max(rb.MaxTimestamp, testBaseTimestamp+r.TimestampDelta64)
	}
	rb.Length = int32(batch.HeaderSize - 12 + len(rb.Records))
	b := rb.AppendTo(nil)
	rawclient.Seal(b)
	return b
}

// malformed returns b with a trailing byte, so that all its records parse but the batch does not.
func malformed(b []byte) []byte {
	b = append(slices.Clone(b), 0)
	batch.SetCodec(b, 0)
	return b
}

// row is a record as a consumer sees it, or a whole batch that does not parse.
type row struct {
	offset    batch.Offset
	keyed     bool
	key       string
	tombstone bool
	marker    bool
	content   string // all else
}

var testDecompressor = record.NewDecompressor(1 << 20)

// rowsOf checks a stored batch and returns its rows.
func rowsOf(t testing.TB, b []byte) (rows []row) {
	t.Helper()
	h, err := batch.CheckCompacted(b)
	must(t, err)
	plain, err := testDecompressor.Decompress(h, b[batch.HeaderSize:])
	var times record.Summary
	if err == nil {
		times, err = record.Check(plain, h)
	}
	if err != nil {
		return []row{{offset: h.LastOffset(), content: string(b)}}
	}
	origin := fmt.Sprint(h.BaseOffset, h.Term, h.Attributes, h.BaseTimestamp, h.ProducerID, h.ProducerEpoch, h.BaseSequence, h.AppendTime())
	for r := range record.All(plain, h) {
		rows = append(rows, row{r.Offset, r.Key != nil && !h.Control(), string(r.Key), r.Key != nil && r.Value == nil, h.Control(), origin + string(r.Encoded)})
	}
	if last := rows[len(rows)-1].offset; last != h.LastOffset() || h.AppendTime() == 0 && h.MaxTimestamp != times.Newest {
		t.Fatalf("header %+v, but the last record has offset %d and the newest timestamp is %d", h, last, times.Newest)
	}
	return rows
}

func offsetsOf(rows []row) (offsets []batch.Offset) {
	for _, r := range rows {
		offsets = append(offsets, r.offset)
	}
	return offsets
}

// history is a log, and the rows that were appended to it.
type history struct {
	t    testing.TB
	log  *seglog.Log
	rows []row
	ends []batch.Offset // of the batches
	// aborted has the base offsets of aborted batches, which have no rows. It is nil for a history
	// without transactions.
	aborted map[batch.Offset]bool
}

func newHistory(t testing.TB, fsys vfs.FS, dir string) *history {
	must(t, fsys.MkdirAll(dir))
	log, err := seglog.Create(seglog.Config{FS: fsys, Dir: dir}, 2, testTerm, 0)
	must(t, err)
	t.Cleanup(func() { must(t, log.Close()) })
	return &history{t: t, log: log}
}

func (h *history) end() batch.Offset { return h.log.NextOffset() }

// store appends a batch to the log only.
func (h *history) store(b []byte) {
	must(h.t, h.log.Append([]seglog.Entry{{Term: testTerm, Data: b}}))
	h.ends = append(h.ends, h.end())
}

func (h *history) append(b []byte) {
	h.store(b)
	h.rows = append(h.rows, rowsOf(h.t, b)...)
}

// appendRandom appends a batch with up to 12 records of the given number of keys.
func (h *history) appendRandom(rng *rand.Rand, keys int) {
	records := make([]kmsg.Record, 1+rng.IntN(1+rng.IntN(12)))
	for i := range records {
		r := kmsg.Record{Key: []byte{byte(rng.IntN(keys))}, Value: make([]byte, rng.IntN(20)), TimestampDelta64: rng.Int64N(99) - 9}
		switch rng.IntN(20) {
		case 0:
			r.Key = nil
		case 1:
			r.Key = []byte{}
		case 2:
			r.Headers = []kmsg.Header{{Key: "h"}, {Key: "", Value: []byte("v")}}
		}
		if rng.IntN(4) == 0 {
			r.Value = nil
		}
		records[i] = r
	}
	b := encode(h.end(), records...)
	switch rng.IntN(20) {
	case 0:
		b = malformed(b)
	case 1:
		batch.SetAppendTime(b, testBaseTimestamp+500)
	case 2, 3: // the other codecs take long to set up
		b = snappy.Compress(b)
	}
	if h.aborted == nil {
		h.append(b)
		return
	}
	switch rng.IntN(8) {
	case 0, 1:
		h.aborted[h.end()] = true
		h.store(kafkatest.Transactional(b))
	case 2, 3:
		h.append(kafkatest.Transactional(b))
	case 4, 5:
		marker, _ := batch.NewMarker(7, 2, rng.IntN(2) == 0, 1, testBaseTimestamp)
		batch.SetOffsetAndTerm(marker, h.end(), testTerm)
		h.append(marker)
	case 6: // the key of a marker
		h.append(encode(h.end(), kmsg.Record{Key: []byte{0, 0, 0, byte(rng.IntN(2))}, Value: []byte("v")}))
	default:
		h.append(b)
	}
}

// abortedBetween is Goal.Aborted. It knows only the offsets that it was asked for.
func (h *history) abortedBetween(from, to batch.Offset) (func(batch.Header) bool, error) {
	return func(b batch.Header) bool {
		return h.aborted[b.BaseOffset] && b.NextOffset() > from && b.BaseOffset < to
	}, nil
}

// compacted is the model: the rows that remain in a prefix that has reached a goal.
func (h *history) compacted(g Goal) []row {
	newest := map[string]batch.Offset{}
	for _, r := range h.rows {
		if r.keyed && r.offset < g.Target {
			newest[r.key] = r.offset
		}
	}
	return slices.DeleteFunc(slices.Clone(h.rows), func(r row) bool {
		return r.offset < g.Start || r.offset >= g.Target || r.keyed && newest[r.key] != r.offset ||
			(r.marker || r.tombstone && r.offset < g.Floor) && r.offset != g.Target-1
	})
}

// replica is a prefix of a history. Its generation is recorded in memory.
type replica struct {
	*history
	disk     *memfs.FS
	store    *prefix.Store
	recorded prefix.Generation
}

func newReplica(h *history) *replica {
	disk := memfs.New()
	must(h.t, disk.MkdirAll(prefixDir))
	must(h.t, disk.SyncDir("/"))
	return openReplica(h, disk, disk, 0)
}

// openReplica opens the prefix on disk through fsys.
func openReplica(h *history, disk *memfs.FS, fsys vfs.FS, recorded prefix.Generation) *replica {
	r := &replica{history: h, disk: disk, recorded: recorded}
	var err error
	r.store, err = prefix.Open(prefix.Config{FS: fsys, Dir: prefixDir, Recorded: recorded, BlockBytes: 256, Record: func(g prefix.Generation) error {
		r.recorded = g
		return nil
	}}, nil)
	must(h.t, err)
	must(h.t, r.store.Recover())
	return r
}

// afterPowerCut returns the replica after a power cut at this moment.
func (r *replica) afterPowerCut(rng *rand.Rand) *replica {
	disk := r.disk.CrashClone(rng.IntN(3)*50, rng)
	return openReplica(r.history, disk, disk, r.recorded)
}

// clean repeats passes until nothing is due, and returns their number.
func (r *replica) clean(g Goal, o Options) (passes int) {
	r.t.Helper()
	for ; Due(r.store.Manifest(), g); passes++ {
		before := r.store.Manifest()
		_, err := Run(r.store, r.log, g, o)
		must(r.t, err)
		if after := r.store.Manifest(); after.CleanPoint <= before.CleanPoint && Due(after, g) {
			r.t.Fatalf("a pass toward %+v made no progress from %+v", g, before)
		}
	}
	return passes
}

// read returns the rows of the prefix from offset start, and checks the files' tombstone fields.
func (r *replica) read(start batch.Offset) (all []row) {
	r.t.Helper()
	m := r.store.Manifest()
	for _, f := range m.Files {
		var rows []row
		must(r.t, r.store.EachBatch(f.First, f.Next, func(_ batch.Header, b []byte) error {
			rows = append(rows, rowsOf(r.t, b)...)
			return nil
		}))
		oldest := batch.Offset(-1)
		if i := slices.IndexFunc(rows, func(r row) bool { return r.tombstone }); i >= 0 {
			oldest = rows[i].offset
		}
		if f.First >= m.Start && f.OldestTombstone != oldest {
			r.t.Fatalf("file %+v has its oldest tombstone at %d", f, oldest)
		}
		all = append(all, rows...)
	}
	return slices.DeleteFunc(all, func(r row) bool { return r.offset < start })
}

// checkReached checks that the records depend only on the log and the goal, however the passes were
// cut.
func (r *replica) checkReached(g Goal) {
	r.t.Helper()
	if got, want := r.read(g.Start), r.compacted(g); !slices.Equal(got, want) {
		r.t.Fatalf("at %+v the prefix has offsets\n%v, want\n%v", g, offsetsOf(got), offsetsOf(want))
	}
}

// checkSafe checks that only obsolete records below the target are gone, and no tombstone before
// the older records of its key. That holds at any moment on the way to a goal.
func (r *replica) checkSafe(g Goal) {
	r.t.Helper()
	cleanPoint := r.store.Manifest().CleanPoint
	if cleanPoint > max(g.Target, g.Start) {
		r.t.Fatalf("clean point %d is above %+v", cleanPoint, g)
	}
	stored := map[row]bool{}
	for _, x := range r.read(g.Start) {
		stored[x] = true
	}
	for _, x := range r.compacted(g) {
		if x.offset < cleanPoint && !stored[x] {
			r.t.Fatalf("offset %d is lost at clean point %d, on the way to %+v", x.offset, cleanPoint, g)
		}
	}
	older := map[string]batch.Offset{}
	for _, x := range r.rows {
		if offset, found := older[x.key]; found && x.keyed && x.offset < cleanPoint {
			r.t.Fatalf("offset %d remains at clean point %d, although %d has the same key", offset, cleanPoint, x.offset)
		}
		if stored[x] && x.keyed {
			older[x.key] = x.offset
		}
		delete(stored, x)
	}
	if len(stored) > 0 {
		r.t.Fatalf("the prefix has records that were never written: %v", stored)
	}
}

// checkNoLeftovers checks that the directory holds only the manifest and its files.
func (r *replica) checkNoLeftovers() {
	r.t.Helper()
	names, err := r.disk.List(prefixDir)
	must(r.t, err)
	names = slices.DeleteFunc(names, func(name string) bool { return name == prefix.ManifestName })
	if files := r.store.Manifest().Files; len(names) != len(files) {
		r.t.Fatalf("the manifest lists %d files, but the directory has %v", len(files), names)
	}
}
