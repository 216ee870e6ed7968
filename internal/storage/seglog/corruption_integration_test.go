//go:build integration

package seglog

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// Each byte of each file of a closed log is corrupted, and the log is opened fully and partly.
// Either Open fails, or each read returns the stored data or an error. Entries up to the recovery
// point are never missing.
func TestCorruptByteIsNeverServed(t *testing.T) {
	s := newStoredLog(t)
	total, found, readFailures := 0, 0, 0
	for name := range files(t, s.disk, testDir) {
		content := s.file(t, name)
		for at := 0; at < len(content); at += byteStride() {
			changed := bytes.Clone(content)
			changed[at] ^= []byte{1, 0x80, 0x55}[at%3]
			corrupted := s.with(t, name, changed)
			for _, opt := range []OpenOptions{
				{RecoveryPoint: s.point, SameBoot: true}, {RecoveryPoint: s.point, From: 18}, {SameBoot: true}, {From: 10}, {From: 18, SameBoot: true},
			} {
				where := fmt.Sprintf("byte %d of %s, %+v", at, name, opt)
				once := corrupted.clone()
				l, _, err := Open(once.cfg, opt)
				total++
				if err != nil {
					found++
					checkCorruption(t, err, testDir)
					continue
				}
				if l.LastIndex() != 24 && opt.RecoveryPoint != (RecoveryPoint{}) || l.LastIndex() < 17 {
					t.Fatalf("%s: log ends too early, at entry %d", where, l.LastIndex())
				}
				if s.checkReads(t, l, where) {
					readFailures++
					if opt.From == 0 {
						t.Fatalf("%s: a read failed although Open scanned the whole log", where)
					}
				}
				must(t, l.Close())
			}
		}
	}
	t.Logf("%d opens: corruption detected %d times by Open, %d times by a read", total, found, readFailures)
	if found == 0 || readFailures == 0 {
		t.Error("want corruption detected both by Open and by reads")
	}
}

// Each byte of a sealed segment's index is corrupted, and each record is copied over each other
// one.
func TestCorruptSealedIndexNeverReturnsWrongData(t *testing.T) {
	s := newStoredLog(t)
	idx := s.file(t, sealedIndex)
	for at := range idx {
		changed := bytes.Clone(idx)
		changed[at] ^= []byte{1, 0x80}[at/recordSize%2]
		s.checkReadsWithIndex(t, changed, true)
	}
	for n := recordSize; n <= 2*recordSize; n += recordSize { // one record, then two
		for from := 0; from+n <= len(idx); from += recordSize {
			for to := 0; to+n <= len(idx); to += recordSize {
				changed := bytes.Clone(idx)
				copy(changed[to:], idx[from:from+n])
				s.checkReadsWithIndex(t, changed, true)
				copy(changed[from:], idx[to:to+n])
				s.checkReadsWithIndex(t, changed, true)
			}
		}
	}
}

// Up to three files are corrupted in random ways, and Inspect, Open and DiscardCorrupt are
// compared.
func TestInspectAgreesWithOpenOnRandomCorruption(t *testing.T) {
	complete := newStoredLog(t)
	corrupted, torn := 0, 0
	for seed := range uint64(1500 * *seedFactor) {
		rng := rand.New(rand.NewPCG(seed, 21))
		s := complete
		for range 1 + rng.IntN(3) {
			s = s.mangle(t, rng)
		}
		opt := OpenOptions{SameBoot: rng.IntN(2) == 0, From: []raftid.Index{0, 0, 2, 10, 18, 5}[rng.IntN(6)]}
		if rng.IntN(2) == 0 {
			opt.RecoveryPoint = s.points[rng.IntN(len(s.points))]
		}
		if ok := t.Run(fmt.Sprint(seed), func(t *testing.T) {
			got := s.inspected(t, opt)
			if len(got.Findings) > 0 {
				corrupted++
			}
			if got.TornBytes > 0 {
				torn++
			}
		}); !ok {
			break
		}
	}
	t.Logf("%d with findings, %d with a torn tail", corrupted, torn)
}
