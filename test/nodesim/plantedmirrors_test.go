//go:build integration

package nodesim

import (
	"cmp"
	"testing"
	"time"
)

// plantedSource returns a log whose record at offset n is acknowledged in second n+1:
//
//	0 a   1 b, aborted   2 marker   3 c   4 a again   5 tombstone of c   6 d, undecided
func plantedSource() *sourceLog {
	l := &sourceLog{}
	write := func(txn *sourceTransaction, key string, tombstone bool) {
		c := content{value: 100 + l.end, key: key, tombstone: tombstone}
		l.append(txn, &sourceRecord{content: c, ackedAt: time.Duration(l.end+1) * time.Second})
	}

	write(nil, "a", false)
	aborted, _ := l.transactionOf(1)
	write(aborted, "b", false)
	l.decide(aborted, true)
	write(nil, "c", false)
	write(nil, "a", false)
	write(nil, "c", true)
	undecided, _ := l.transactionOf(1)
	write(undecided, "d", false)
	return l
}

// plantedMirror returns a check of a mirror that has the records of plantedSource at some offsets.
func plantedMirror(end int64, offsets ...int64) mirrorCheck {
	c := mirrorCheck{source: plantedSource(), mirror: mirrorLog{end: end}}
	for _, offset := range offsets {
		original := filter(c.source.records, func(r *sourceRecord) bool { return r.offset == offset })
		c.mirror.copied = append(c.mirror.copied, original[0].content)
	}
	return c
}

func (c mirrorCheck) after(change func(*mirrorCheck)) mirrorCheck {
	change(&c)
	return c
}

func TestCheckerMirrors(t *testing.T) {
	const lossTime = 10 * time.Second
	lost := func(first, next int64) func(*mirrorCheck) {
		return func(c *mirrorCheck) { c.listed = losses{{at: lossTime, first: first, next: next}} }
	}
	shifted := func(c *mirrorCheck) { c.mirror.copied[1].offset-- }
	deleted := func(c *mirrorCheck) { c.source.deleteBefore(1) }
	rewritten := func(c *mirrorCheck) { // offsets 3 and 4 get other records in second 8
		c.source.truncate(3)
		for _, key := range []string{"e", "f"} {
			c.source.append(nil, &sourceRecord{content: content{key: key}, ackedAt: 8 * time.Second})
		}
	}
	mixed := func(c *mirrorCheck) { c.mirror.copied = append(c.mirror.copied, c.source.records[3].content) }
	commit := func(copied, original int64, at time.Duration) []copiedOffset {
		return []copiedOffset{{offset: copied, own: true, original: sourceCommit{offset: original, metadata: "commit", at: at}}}
	}

	for _, tc := range []struct {
		name       string
		want       rule
		check      mirrorCheck
		checkpoint time.Duration
		offsets    []copiedOffset
	}{
		{"complete", "", plantedMirror(6, 0, 3, 4, 5), 7 * time.Second, commit(6, 6, 7*time.Second)},
		{"behind", "", plantedMirror(3, 0), 4 * time.Second, nil},
		{"compacted", "", plantedMirror(6, 4), 7 * time.Second, nil},
		{"aborted record", copyWrong, plantedMirror(3, 0, 1), 0, nil},
		{"undecided record", copyWrong, plantedMirror(7, 4, 6), 0, nil},
		{"record twice", copyWrong, plantedMirror(3, 0, 0), 0, nil},
		{"other offset", copyWrong, plantedMirror(4, 0, 3).after(shifted), 0, nil},
		{"undecided record skipped", copyMissing, plantedMirror(7, 4), 0, nil},
		{"record skipped", copyMissing, plantedMirror(4, 3), 0, nil},
		{"record deleted by the source", "", plantedMirror(4, 3).after(deleted), 0, nil},
		{"record given up", "", plantedMirror(4, 0).after(lost(3, 4)), 0, nil},
		{"tombstone gone before its key", keyRevived, plantedMirror(6, 3, 4), 0, nil},

		{"former log", "", plantedMirror(5, 3, 4).after(rewritten), 8 * time.Second, nil},
		{"parts of two logs", copyWrong, plantedMirror(5, 0, 3).after(rewritten).after(mixed), 0, nil},
		{"checkpoint of a former log", checkpointAhead, plantedMirror(5, 0, 3, 4).after(rewritten), 9 * time.Second, nil},

		{"checkpoint too new", checkpointAhead, plantedMirror(3, 0), 5 * time.Second, nil},
		{"checkpoint from before a loss", "", plantedMirror(3, 0).after(lost(3, logEnd)), 7 * time.Second, commit(6, 6, 7*time.Second)},
		{"lost end not copied again", checkpointAhead, plantedMirror(3, 0).after(lost(3, logEnd)), 11 * time.Second, nil},
		{"offset beyond the source's", offsetAhead, plantedMirror(3, 0), 0, commit(3, 2, time.Second)},
		{"offset beyond the end", offsetAhead, plantedMirror(3, 0), 0, commit(4, 4, time.Second)},
		{"offset before its output", offsetAhead, plantedMirror(3, 0), 0, commit(1, 1, 5*time.Second)},
	} {
		if got := cmp.Or(tc.check.records(), tc.check.checkpoint(tc.checkpoint, tc.offsets)); got.rule != tc.want {
			t.Errorf("%s: finding = %q, want %q", tc.name, got, tc.want)
		}
	}
}
