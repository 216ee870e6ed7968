package offlinelog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// The log of a keyedShape has the offsets from 3 up to 21, in segments of three, and starts at 4.
const keyedLogStart, keyedLogEnd = 4, 21

func rowAt(offset batch.Offset) keyindex.Row {
	return keyindex.Row{Fingerprint: keyindex.Fingerprint{byte(37 * offset), byte(offset)}, Offset: offset}
}

// testKeyRows is the KeyRows of frames that hold the offset of their batch.
func testKeyRows(dst []keyindex.Row, frame []byte, _ batch.Header) []keyindex.Row {
	return append(dst, rowAt(batch.Offset(binary.BigEndian.Uint64(frame))))
}

// keyedShape describes a group in which every record has a key.
type keyedShape struct {
	// Runs of six keys reach keysEnd, and there are snapshots up to that offset.
	keysEnd batch.Offset
	// compacted adds prefix files for the offsets 4-7, 8-11 and 12-14.
	compacted bool
	// learnedBelow, unless 0, ends the log with a mirror's learned keys from offset 0 to before it.
	learnedBelow batch.Offset
}

func (s keyedShape) build(t *testing.T) *closedGroup {
	t.Helper()
	mem := vfstest.NewDisk(t, stateDir)
	c := &groupScript{t: t, crashRNG: rand.New(rand.NewPCG(1, 2)), term: 1, cfg: logConfig(mem, createState(t, mem))}
	p, cfg := &closedGroup{groupScript: c}, c.cfg
	snap := snapshot.Snapshot{Cluster: cfg.Identity.Cluster, Group: 1, Index: 9, Term: 1, Members: snapshot.Members{Voters: []uint64{uint64(logReplica)}}}
	must(t, errors.Join(mem.MkdirAll(cfg.Dir), cfg.State.CreateReplica(1, logReplica, 1)))
	log, err := seglog.Create(raftlog.Closed(cfg).Segments(), snap.Index+1, 1, 3)
	must(t, err)
	for offset := batch.Offset(3); offset < keyedLogEnd; offset++ {
		if offset%3 == 0 && offset > 3 {
			must(t, log.Roll())
		}
		if offset%3 == 0 && offset <= s.keysEnd {
			snap.Index, snap.NextOffset, snap.LogStart = log.LastIndex(), offset, min(offset, keyedLogStart)
			snap.Sections = snapshot.Sections{snapshot.KeyRunsTag: []byte("key state")}
			snap.KeysNeeded = offset
			must(t, snapshot.Write(mem, cfg.Dir, snap))
		}
		if offset == 10 { // a frame that an election has left without its batch
			must(t, log.Append([]seglog.Entry{frame(seglog.KindKeys, 99), frame(seglog.KindLogStart, keyedLogStart)}))
		}
		stored := seglog.Entry{Term: 1, Data: replicatest.Stored(offset, 1, fmt.Sprintf("record %d.", offset))}
		must(t, log.Append([]seglog.Entry{frame(seglog.KindKeys, offset), stored}))
	}
	if s.learnedBelow > 0 {
		settings := make([]byte, 100)
		settings[keyindex.LearnedFlagAt] = keyindex.LearnedFlag
		learned := frame(seglog.KindKeySettings, s.learnedBelow)
		learned.Data = append(settings, learned.Data...)
		must(t, log.Append([]seglog.Entry{learned}))
	}
	must(t, log.Sync())
	_, err = cfg.State.SetRecoveryPoint(1, log.End())
	must(t, errors.Join(err, log.Close()))
	s.addFiles(t, p)
	must(t, cfg.State.Close())
	p.disk = mem.CrashClone(100, c.crashRNG)
	p.names = slices.Sorted(maps.Keys(vfstest.ReadDir(t, p.disk, cfg.Dir)))
	return p
}

func (s keyedShape) addFiles(t *testing.T, p *closedGroup) {
	store := prefix.New(raftlog.Closed(p.cfg).Prefix())
	change := prefix.KeyChange{End: s.keysEnd}
	for first := batch.Offset(0); first < s.keysEnd; first += 6 {
		var rows []keyindex.Row
		for offset := first; offset < first+6; offset++ {
			rows = append(rows, rowAt(offset))
		}
		run, err := keyindex.WriteRun(store.Keys(), first, first+6, rows)
		must(t, err)
		change.Add = append(change.Add, run)
	}
	must(t, store.Keys().Publish(change))
	if s.compacted {
		p.publish(t, store, 15, []batch.Offset{4, 7}, []batch.Offset{8, 11}, []batch.Offset{12, 14})
	}
}

// countingKeys opens a group and returns the offsets of the keys that its replica would know: those of
// the runs, and those that the replay of the log adds.
func countingKeys(t *testing.T, cfg raftlog.Config, what string) (offsets []batch.Offset) {
	t.Helper()
	l, _, err := raftlog.OpenGroup(cfg)
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	defer l.Close()
	runs, end := l.Prefix().Keys().Hold()
	if end > l.Segments().NextOffset() {
		t.Fatalf("%s: the keys of new records from offset %d to %d would be skipped", what, l.Segments().NextOffset(), end)
	}
	for _, run := range runs {
		must(t, keyindex.ReadRun(run, func(row keyindex.Row) error {
			offsets = append(offsets, row.Offset)
			return nil
		}))
	}
	previous := seglog.KindEmpty
	_, err = raftlog.ReadGroup(cfg, func(e seglog.Entry) error {
		if h, _ := batch.ParseHeader(e.Data); e.Kind == seglog.KindBatch && previous == seglog.KindKeys && h.BaseOffset >= end {
			offsets = append(offsets, h.BaseOffset)
		}
		previous = e.Kind
		return nil
	})
	must(t, err)
	return slices.Sorted(slices.Values(offsets))
}

// wantKeys checks that exactly the keys below end count that are in none of the ranges.
func wantKeys(t *testing.T, cfg raftlog.Config, what string, end batch.Offset, gone ...OffsetRange) {
	t.Helper()
	var want []batch.Offset
	for offset := range end {
		if !slices.ContainsFunc(gone, OffsetRange{offset, offset + 1}.overlaps) {
			want = append(want, offset)
		}
	}
	if got := countingKeys(t, cfg, what); !slices.Equal(got, want) {
		t.Fatalf("%s: the keys of offsets %v count, want %v", what, got, want)
	}
}

func wantKeysAfter(t *testing.T, cfg raftlog.Config, what string, loss Loss) {
	t.Helper()
	if after := Inspect(cfg); after.Err != nil || after.Salvageable {
		t.Fatalf("%s: Inspect after DiscardCorrupt = %+v, want a healthy group", what, after)
	}
	wantKeys(t, cfg, what, loss.Tail.First, slices.Concat(loss.Gaps, loss.Keys, []OffsetRange{loss.Head})...)
}

// corrupted returns a disk with changes, each of which flips a bit or removes files:
//
//	flip record 7.  in the text "record 7.", wherever a file has it
//	flip 6.keys     in the middle of the .keys file that starts at offset 6
//	remove .base    all files with this suffix
func (p *closedGroup) corrupted(t *testing.T, changes ...string) *memfs.FS {
	t.Helper()
	q := *p
	for _, change := range changes {
		verb, target, _ := strings.Cut(change, " ")
		first, suffix, _ := strings.Cut(target, ".")
		before := q.disk
		for name, content := range vfstest.ReadDir(t, q.disk, p.cfg.Dir) {
			at := strings.Index(content, target)
			if suffix != "" {
				at = len(content) / 2
			}
			if at < 0 || suffix != "" && (!strings.HasSuffix(name, suffix) || first != "" && !strings.HasPrefix(name, fmt.Sprintf("%020s-", first))) {
				continue
			}
			q.disk = q.change(t, name, func(b []byte) []byte {
				if b[at] ^= 1; verb == "remove" {
					return nil
				}
				return b
			})
		}
		if q.disk == before {
			t.Fatalf("no file for %q", change)
		}
	}
	return q.disk
}

func TestDiscardAnnouncesEveryForgottenKey(t *testing.T) {
	repaired := 0
	for _, shape := range []keyedShape{{keysEnd: 18}, {keysEnd: 30}, {keysEnd: 18, compacted: true}, {keysEnd: 6, compacted: true}} {
		p := shape.build(t)
		for seed := range uint64(*mangleSeeds / 3) {
			disk := p.disk.KillClone()
			what := fmt.Sprintf("%+v, seed %d:%s", shape, seed, mangle(t, disk, p.cfg.Dir, rand.New(rand.NewPCG(seed, 79))))
			// Without the manifest, nothing shows that a prefix file is missing.
			if i := p.inspect(t, disk, boot1); i.Salvageable && !(i.Prefix.ManifestLost && strings.Contains(what, ".prefix")) {
				cfg := p.on(t, disk, boot1)
				if err := discardAsPlanned(cfg); err != nil {
					t.Fatalf("%s: %v", what, err)
				}
				wantKeysAfter(t, cfg, what, i.Loss)
				repaired++
			}
		}
	}
	if repaired < *mangleSeeds/2 {
		t.Errorf("only %d groups were repaired", repaired)
	}
}

// The second repair finds the records that the first has given up still in the segments.
func TestRestoredRunLacksKeysThatWereGivenUp(t *testing.T) {
	p := keyedShape{keysEnd: 18, compacted: true}.build(t)
	for _, change := range []string{"remove 8.prefix", "remove .manifest"} {
		disk := p.corrupted(t, change)
		must(t, discardAsPlanned(p.on(t, disk, boot1)))
		p.disk = disk.CrashClone(100, p.crashRNG)
	}
	wantKeys(t, p.on(t, p.disk, boot1), "repaired twice", keyedLogEnd, OffsetRange{0, 15})
}

// A repair of the key runs alone keeps the producer state, which raised watermarks would weaken.
func TestDiscardInKeyRunsLeavesTheLogAlone(t *testing.T) {
	p := keyedShape{keysEnd: 18}.build(t)
	for _, change := range []string{"flip 6.keys", "remove 6.keys", "flip .manifest"} {
		disk := p.corrupted(t, change)
		before := vfstest.ReadDir(t, disk, p.cfg.Dir)
		cfg := p.on(t, disk, boot1)
		must(t, discardAsPlanned(cfg))
		after := vfstest.ReadDir(t, disk, p.cfg.Dir)
		for name, content := range before {
			if !prefix.OwnsFile(name) && after[name] != content {
				t.Errorf("%s: %s has changed", change, name)
			}
		}
		if found := Inspect(cfg).Prefix; found.CleanPoint != 0 {
			t.Errorf("%s: the partition has become compacted: %+v", change, found)
		}
	}
}

// The runs reach offset 30, as after an install whose entries have not all followed.
func TestForceCutsKeyRunsInsideItsIntent(t *testing.T) {
	p := keyedShape{keysEnd: 30}.build(t)
	forced := 0
	check := func(disk *memfs.FS, boot [16]byte, op errfs.Op) {
		cfg := p.on(t, disk, boot)
		l, _, err := raftlog.OpenGroup(cfg)
		must(t, err)
		must(t, l.Close())
		if termOf(l) > raftlog.ForcedTermJump {
			wantKeys(t, cfg, fmt.Sprint("before ", op), keyedLogEnd)
			forced++
		} else if end := l.Prefix().Manifest().KeysEnd; end != 30 {
			t.Fatalf("before %v: the keys of a replica that is not forced end at offset %d", op, end)
		}
	}
	must(t, raftlog.ForceSoleVoter(p.on(t, errfs.Wrap(p.disk, p.atEachCrash(p.disk, check)), boot1), 0))
	if wantKeys(t, p.on(t, p.disk.CrashClone(0, nil), boot2), "forced", keyedLogEnd); forced == 0 {
		t.Error("no crash has left the intent")
	}
}

func TestRaiseWatermarksCutsKeyRunsThroughEveryCrash(t *testing.T) {
	p := keyedShape{keysEnd: 30}.build(t)
	check := func(disk *memfs.FS, boot [16]byte, op errfs.Op) {
		cfg := p.on(t, disk, boot)
		must(t, RaiseWatermarks(cfg))
		wantKeys(t, cfg, fmt.Sprint("before ", op), keyedLogEnd)
	}
	must(t, RaiseWatermarks(p.on(t, errfs.Wrap(p.disk, p.atEachCrash(p.disk, check)), boot1)))
	wantKeys(t, p.on(t, p.disk.CrashClone(0, nil), boot2), "raised", keyedLogEnd)
}

func TestSettleReportsForgottenKeysThroughEveryCrash(t *testing.T) {
	p := keyedShape{keysEnd: 18}.build(t)
	disk := p.corrupted(t, "flip 0.keys")

	var beforeCrash []OffsetRange
	check := func(disk *memfs.FS, boot [16]byte, op errfs.Op) {
		reported := beforeCrash
		must(t, Settle(p.on(t, disk, boot), testRules{}, Loss{}, nil, func(keys []OffsetRange) { reported = keys }))
		if want := []OffsetRange{{0, 4}}; !slices.Equal(reported, want) {
			t.Fatalf("after a crash before %v: reported %v, want %v", op, reported, want)
		}
	}

	cfg := p.on(t, errfs.Wrap(disk, p.atEachCrash(disk, check)), boot1)
	must(t, Settle(cfg, testRules{}, Loss{}, nil, func(keys []OffsetRange) { beforeCrash = keys }))
	check(disk.KillClone(), boot1, errfs.Op{})
}

func TestSettleRepairsKeys(t *testing.T) {
	p := keyedShape{keysEnd: 18}.build(t)
	before := vfstest.ReadDir(t, p.disk, p.cfg.Dir)
	var forgotten []OffsetRange
	report := func(keys []OffsetRange) { forgotten = keys }
	err := Settle(p.on(t, p.disk, boot1), testRules{}, Loss{}, nil, report)
	if err != nil || forgotten != nil || !maps.Equal(vfstest.ReadDir(t, p.disk, p.cfg.Dir), before) {
		t.Fatalf("Settle of intact runs = %v, %v, or has changed files", forgotten, err)
	}

	p = keyedShape{keysEnd: 30}.build(t)
	disk := p.corrupted(t, "flip 0.keys", "flip 18.keys")
	cfg := p.on(t, disk, boot1)
	err = Settle(cfg, testRules{}, Loss{Gaps: []OffsetRange{{7, 9}}}, nil, report)
	if want := []OffsetRange{{0, 4}}; err != nil || !slices.Equal(forgotten, want) {
		t.Fatalf("Settle = %v, %v, want %v", forgotten, err, want)
	}
	wantKeys(t, cfg, "repaired", keyedLogEnd, OffsetRange{0, 4}, OffsetRange{7, 9})
}

func TestPatchKeyRunsForgetsNoKey(t *testing.T) {
	p := keyedShape{keysEnd: 30}.build(t)
	for _, c := range []struct {
		changes []string
		floor   batch.Offset
		want    error
	}{
		{changes: []string{"flip 6.keys", "remove 12.keys"}, want: nil},
		{changes: []string{"flip 0.keys"}, floor: 5, want: nil},
		{changes: []string{"flip 0.keys"}, floor: 3, want: ErrKeysNotInLog},
		{changes: []string{"flip 18.keys"}, want: ErrKeysNotInLog},
		{changes: []string{"flip 6.keys", "flip record 8."}, want: ErrKeysNotInLog},
	} {
		disk := p.corrupted(t, c.changes...)
		before := p.inspect(t, disk, boot1).Prefix
		check := func(disk *memfs.FS, boot [16]byte, op errfs.Op) {
			found := p.inspect(t, disk, boot).Prefix
			var rows int64
			for _, f := range found.Runs {
				rows += f.Records
			}
			patched := c.want == nil && len(found.Findings) == 0 && rows == int64(30-c.floor)
			if found.KeysEnd != 30 || !patched && !slices.Equal(found.Runs, before.Runs) {
				t.Fatalf("%q, before %v: the runs are %+v", c.changes, op, found)
			}
		}
		cfg := p.on(t, errfs.Wrap(disk, p.atEachCrash(disk, check)), boot1)
		_, err := PatchKeyRuns(t.Context(), cfg, testKeyRows, func([]byte) batch.Offset { return c.floor }, false, func(f func() error) error { return f() })
		check(disk, boot1, errfs.Op{})
		if intact := len(p.inspect(t, disk, boot1).Prefix.Findings) == 0; !errors.Is(err, c.want) || intact != (c.want == nil) {
			t.Errorf("%q with floor %d: PatchKeyRuns = %v, want %v; intact: %t", c.changes, c.floor, err, c.want, intact)
		}
	}
}

// The keys frames of records whose keys a mirror has learned are missing, or are of other settings.
func TestLearnedKeysAreNotRepairedFromKeysFrames(t *testing.T) {
	p := keyedShape{keysEnd: 18, learnedBelow: 12}.build(t)
	for change, want := range map[string]error{"flip 6.keys": ErrKeysNotInLog, "flip 12.keys": nil} {
		cfg := p.on(t, p.corrupted(t, change), boot1)
		_, err := PatchKeyRuns(t.Context(), cfg, testKeyRows, func([]byte) batch.Offset { return 0 }, true, func(f func() error) error { return f() })
		if !errors.Is(err, want) {
			t.Errorf("%s: PatchKeyRuns = %v, want %v", change, err, want)
		}
	}

	var forgotten []OffsetRange
	err := Settle(p.on(t, p.corrupted(t, "flip 6.keys"), boot1), testRules{}, Loss{}, nil, func(keys []OffsetRange) { forgotten = keys })
	if want := []OffsetRange{{6, 12}}; err != nil || !slices.Equal(forgotten, want) {
		t.Errorf("Settle = %v, %v, want %v", forgotten, err, want)
	}
}

// A replica that is closed for a repair that fails stays offline, so the open log must foresee that.
// The log lacks the keys before its start, and the learned ones.
func TestOpenLogPredictsWhetherKeyRunsCanBePatched(t *testing.T) {
	for _, learnedBelow := range []batch.Offset{0, 12} {
		p := keyedShape{keysEnd: 18, learnedBelow: learnedBelow}.build(t)
		for _, changes := range [][]string{
			{"flip 0.keys"}, {"flip 6.keys"}, {"flip 12.keys"},
			{"flip 0.keys", "flip 12.keys"}, {"flip 6.keys", "flip 12.keys"},
		} {
			for _, at := range []batch.Offset{0, 6, 12} {
				floor := func([]byte) batch.Offset { return at }
				cfg := p.on(t, p.corrupted(t, changes...), boot1)
				l, _, err := raftlog.OpenGroup(cfg)
				must(t, err)
				predicted := l.MayPatchKeyRuns(t.Context(), floor)
				must(t, l.Close())

				_, err = PatchKeyRuns(t.Context(), cfg, testKeyRows, floor, true, func(f func() error) error { return f() })
				if predicted != (err == nil) {
					t.Errorf("%q, learned below %d, floor %d: MayPatchKeyRuns = %t, but PatchKeyRuns = %v",
						changes, learnedBelow, at, predicted, err)
				}
			}
		}
	}
}

// The learned keys at the end of the log would fail the repair if they were read.
func TestRepairOfAnOrdinaryTopicStopsAfterTheCorruptRun(t *testing.T) {
	p := keyedShape{keysEnd: 18, learnedBelow: 12}.build(t)
	cfg := p.on(t, p.corrupted(t, "flip 6.keys"), boot1)
	runs, err := PatchKeyRuns(t.Context(), cfg, testKeyRows, func([]byte) batch.Offset { return 0 }, false, func(f func() error) error { return f() })
	if runs != 1 || err != nil {
		t.Errorf("PatchKeyRuns = %d, %v; want one run", runs, err)
	}
}

// floorRules notes the key floor that ForgetLost gets.
type floorRules struct {
	testRules
	floor *batch.Offset
}

func (r floorRules) ForgetLost(_ snapshot.Snapshot, _ Loss, keyFloor batch.Offset, _ EntryWalk) ([]seglog.Entry, error) {
	*r.floor = keyFloor
	return nil, nil
}

func TestLossRaisesTheKeyFloorThroughEveryCrash(t *testing.T) {
	tests := map[string]struct {
		learnedBelow batch.Offset
		change       string
		learns       bool
		floor        batch.Offset
		keys         []OffsetRange
	}{
		"lost learned keys":    {learnedBelow: 14, change: "remove 8.prefix", floor: 12, keys: []OffsetRange{{0, 8}}},
		"some of them learned": {learnedBelow: 10, change: "remove 8.prefix", floor: 10, keys: []OffsetRange{{0, 8}}},
		"none of them learned": {learnedBelow: 8, change: "remove 8.prefix"},
		"key run of a mirror":  {learnedBelow: 14, change: "flip 6.keys", learns: true, floor: 12, keys: []OffsetRange{{0, 12}}},
		"after its promotion":  {learnedBelow: 14, change: "flip 6.keys", keys: []OffsetRange{{6, 12}}},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			p := keyedShape{keysEnd: 18, compacted: true, learnedBelow: test.learnedBelow}.build(t)
			disk := p.corrupted(t, test.change)

			discard := func(cfg raftlog.Config) {
				cfg.LearnsKeys = test.learns
				plan := Inspect(cfg)
				if !slices.Equal(plan.Loss.Keys, test.keys) || plan.KeyState != nil {
					t.Fatalf("the plan gives up the keys %v with the state %q, want %v without one", plan.Loss.Keys, plan.KeyState, test.keys)
				}

				var floor batch.Offset
				if err := DiscardCorrupt(cfg, floorRules{floor: &floor}, plan.Loss, nil); err != nil || floor != test.floor {
					t.Fatalf("DiscardCorrupt = %v with the key floor %d, want %d", err, floor, test.floor)
				}
			}
			resume := func(disk *memfs.FS, boot [16]byte, _ errfs.Op) {
				if p.inspect(t, disk, boot).Salvageable {
					discard(p.on(t, disk, boot))
				}
			}
			discard(p.on(t, errfs.Wrap(disk, p.atEachCrash(disk, resume)), boot1))
		})
	}
}

func TestSubtractAgreesWithASet(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	paint := func(set []byte, ranges []OffsetRange, value byte) []byte {
		for _, r := range ranges {
			for offset := r.First; offset < r.Next; offset++ {
				set[offset] = value
			}
		}
		return set
	}
	random := func() (ranges []OffsetRange) {
		for range rng.IntN(4) {
			ranges = append(ranges, OffsetRange{batch.Offset(rng.IntN(12)), batch.Offset(rng.IntN(12))})
		}
		return ranges
	}
	for range 2000 {
		ranges, holes := random(), random()
		got, want := Subtract(ranges, holes), paint(paint(make([]byte, 12), ranges, 1), holes, 0)
		if !bytes.Equal(paint(make([]byte, 12), got, 1), want) || len(got) != bytes.Count(append(want, 0), []byte{1, 0}) {
			t.Fatalf("Subtract(%v, %v) = %v", ranges, holes, got)
		}
	}
}
