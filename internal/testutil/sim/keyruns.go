package sim

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/prefix"
)

// This file checks that every replica holds and counts exactly the keys of the model.

// watchKeys checks a replica of a partition with idempotency keys after a turn.
func (m *member) watchKeys(now partition.Status) {
	applied := m.log.AppliedIndex()
	m.compare(applied)
	if r := m.spec.ledger.at(applied); r != nil && now.Offline == nil && r.high == now.HighWatermark && r.keysHeld != now.KeysHeld {
		m.process.node.world.fail("node %d group %d: %d keys held at index %d, want %d", m.process.node.id, m.spec.group, now.KeysHeld, applied, r.keysHeld)
	}
	m.checkRuns()
}

// checkInstalledKeys counts the situations of a snapshot that the replica has installed.
func (m *member) checkInstalledKeys() {
	counts, manifest := m.process.node.world.counts, m.log.Prefix().Manifest()
	if len(manifest.Runs) == 0 {
		return
	}
	if counts[runsInstalled]++; manifest.KeysEnd > m.log.Segments().FirstOffset() {
		counts[runsAhead]++
	}
}

// checkRuns checks the replica's runs if its manifest has changed. Up to their end they must hold
// exactly the model's keys, apart from those below the floor.
func (m *member) checkRuns() {
	k, manifest := m.spec.ledger.keys, m.log.Prefix().Manifest()
	if manifest.Generation == m.watched.manifest || m.spec.corrupt(m.id) || k.ledger.last() < m.log.AppliedIndex() || manifest.KeysEnd > k.ledger.high {
		return
	}
	runs, end := m.log.Prefix().Keys().Hold()
	var err error
	next := batch.Offset(0)
	for _, run := range runs {
		if err = cmp.Or(err, k.checkRows(nil, next, run.First)); err == nil && !slices.Contains(m.watched.runs, run.File) {
			err = k.checkRun(run)
		}
		next = run.Next
		run.Release()
	}
	if err = cmp.Or(err, k.checkRows(nil, next, end)); err != nil {
		m.process.node.world.fail("node %d group %d: key runs up to offset %d: %v", m.process.node.id, m.spec.group, end, err)
	}
	if len(manifest.Runs) < len(m.watched.runs) {
		m.process.node.world.counts[runsMerged]++
	}
	m.watched.manifest, m.watched.runs = manifest.Generation, manifest.Runs
}

func (k *keyModel) checkRun(run *prefix.Run) error {
	var rows []keyindex.Row
	err := keyindex.ReadRun(run, func(row keyindex.Row) error {
		if row.Offset >= max(k.floor, k.learnedBelow) {
			rows = append(rows, row)
		}
		return nil
	})
	slices.SortFunc(rows, func(a, b keyindex.Row) int { return cmp.Compare(a.Offset, b.Offset) })
	return cmp.Or(err, k.checkRows(rows, run.First, run.Next))
}

// checkRows compares rows with the keys that count in the offsets [from, to). It leaves out learned
// keys, which reach the runs of each replica at another time. The decisions show whether those are right.
func (k *keyModel) checkRows(rows []keyindex.Row, from, to batch.Offset) error {
	live := k.keys[k.live:]
	at := func(offset batch.Offset) int {
		return sort.Search(len(live), func(i int) bool { return live[i].Offset >= max(offset, k.learnedBelow) })
	}
	if want := live[at(from):at(to)]; !slices.EqualFunc(rows, want, func(row keyindex.Row, key *storedKey) bool { return row == key.Row }) {
		return fmt.Errorf("the %d rows of offsets %d to %d differ from the %d committed keys at or above the floor %d", len(rows), from, to, len(want), k.floor)
	}
	return nil
}

// checkKeysBefore checks that the runs have the keys that a snapshot no longer lets the log replay.
func (m *member) checkKeysBefore(next batch.Offset) error {
	if end := m.log.Prefix().Manifest().KeysEnd; end < next {
		if err := m.spec.ledger.keys.checkRows(nil, end, next); err != nil {
			return fmt.Errorf("snapshot at offset %d is ahead of the key runs: %w", next, err)
		}
	}
	return nil
}
