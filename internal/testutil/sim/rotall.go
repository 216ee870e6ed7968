package sim

import (
	"bytes"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// rotAllCopies corrupts a different batch in each replica of a partition of the settled cluster. No
// replica is intact then, and patching alone must repair them all.
func (w *world) rotAllCopies(spec *groupSpec) {
	batches := w.retainedBatches(spec)
	if len(batches) < len(spec.nodes) {
		return
	}
	w.counts[allCopiesCorrupt]++
	revision, order := w.placement(spec).Revision, w.rng.Perm(len(batches))
	for i, id := range spec.nodes {
		n := w.node(id)
		n.stop()
		spec.rot[w.replicaOn(spec, id)] = n.rotBatch(spec, batches[order[i]])
	}
	for _, id := range spec.nodes {
		w.node(id).restart()
	}
	if w.awaitSettled() && w.placement(spec).Revision != revision {
		w.fail("group %d: a replica was rebuilt although its peers had its corrupt batch", spec.group)
	}
}

// retainedBatches returns the batches that all replicas have and keep, except the log's last entry.
func (w *world) retainedBatches(spec *groupSpec) (batches [][]byte) {
	first, last := raftid.Index(0), raftgroup.MaxIndex
	var log *seglog.Log
	for _, id := range spec.nodes {
		log = w.replica(spec, id).log.Segments()
		first, last = max(first, log.FirstIndex()), min(last, log.LastIndex())
	}
	for i := first; i < last && spec.ledger.at(i+1) != nil; i++ {
		if e, err := log.Entry(i); err == nil && e.Kind == seglog.KindBatch && spec.ledger.at(i).high > max(spec.ledger.logStart, spec.ledger.keyed.state().Target) &&
			spec.ledger.committed(i, e) == nil {
			batches = append(batches, e.Data)
		}
	}
	return batches
}

// rotBatch corrupts one byte of a stored batch.
func (n *node) rotBatch(spec *groupSpec, stored []byte) *flaw {
	w := n.world
	names, err := n.disk.List(spec.dir())
	for _, name := range names {
		name = filepath.Join(spec.dir(), name)
		content := n.read(name)
		if start := bytes.Index(content, stored); start >= 0 && filepath.Ext(name) == ".log" {
			f := &flaw{file: name, at: int64(start + w.rng.IntN(len(stored))), durable: int64(len(content))}
			w.trace.add(w.now, "node %d: corrupted byte %d of %s", n.id, f.at, name)
			if err = n.flip(name, f.at, 1<<w.rng.IntN(8)); err == nil {
				return f
			}
		}
	}
	w.fail("node %d group %d: failed to corrupt a committed batch: %v", n.id, spec.group, err)
	return nil
}
