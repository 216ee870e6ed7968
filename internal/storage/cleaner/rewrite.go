package cleaner

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/storage/prefix"
)

// smallFileDivisor divides Options.FileBytes to give the size below which a file is merged with a
// neighbor even if it is unchanged. A merged file may exceed FileBytes by as much.
const smallFileDivisor = 4

// filterPrefix filters the files of the prefix, oldest first. It leaves the last output
// unpublished, so that the log's survivors can join it.
func (p *pass) filterPrefix() error {
	files, small := p.store.Manifest().Files, p.FileBytes/smallFileDivisor
	for i, f := range files {
		if p.out.BatchBytes()+f.BatchBytes() > p.FileBytes+small {
			if err := p.publish(0); err != nil {
				return err
			}
		}
		hasNeighbor := len(p.replaced) > 0 ||
			i+1 < len(files) && files[i+1].BatchBytes() < small || i+1 == len(files) && p.from < p.end
		rewrite := f.BatchBytes() < small && hasNeighbor
		var err error
		if !rewrite {
			if rewrite, err = p.changesFile(f); err != nil {
				return err
			}
		}
		if rewrite {
			p.replaced, err = append(p.replaced, f), p.eachFileBatch(f, p.write)
		} else {
			err = p.publish(0)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// changesFile reports whether the pass removes anything from a file. It reads up to the first such
// record.
func (p *pass) changesFile(f prefix.File) (changes bool, err error) {
	if isExpired(f.OldestTombstone, p.Floor, p.newest) {
		return true, nil
	}
	if p.keys.keys == 0 {
		if f.Next < p.from || f.Next > p.newest {
			return false, nil
		}
		f.First = f.Next - 1 // the last batch may be a marker that is no longer the newest
	}
	first := true
	err = p.eachFileBatch(f, func(h batch.Header, b []byte) error {
		trimmed := first && h.BaseOffset > f.First
		position := positions(h)
		survives := func(r *record.Record) bool { return p.survives(&h, r, position(r)) }
		if first = false; trimmed || p.filter.RemovesAny(b, h, survives) {
			changes = true
			return errStop
		}
		return nil
	})
	return changes, err
}

// eachFileBatch is like eachLogBatch for a file. It skips the batches below the log start offset.
func (p *pass) eachFileBatch(f prefix.File, visit func(batch.Header, []byte) error) error {
	return ignoreStop(p.store.EachBatch(max(f.First, p.Start), f.Next, func(h batch.Header, b []byte) error {
		if err := p.pace(len(b), 0); err != nil {
			return err
		}
		return visit(h, b)
	}))
}

// filterLog filters the mapped batches of the log, and raises the clean point over them. It does
// not read again what precedes the first survivor, which is nearly all if few keys change often.
func (p *pass) filterLog() error {
	reached := max(p.from, min(p.unmapped, p.keys.oldest()))
	if p.superseded == nil { // or else the map lacks the records of earlier rounds
		p.mapped, p.mappedBase = p.keys.offsetsIn(reached, p.end), reached
	}
	cleanPoint := p.from
	err := p.eachLogBatch(reached, p.end, func(h batch.Header, b []byte) error {
		if p.out.BatchBytes() >= p.FileBytes {
			if err := p.publish(cleanPoint); err != nil {
				return err
			}
		}
		cleanPoint = h.NextOffset()
		return p.write(h, b)
	})
	if err != nil {
		return err
	}
	return p.publish(p.end)
}

// write appends the survivors of a batch to the output. b is nil for an aborted batch.
func (p *pass) write(h batch.Header, b []byte) error {
	if b == nil {
		return nil
	}
	position := positions(h)
	var last batch.Offset // the position of the last survivor
	b = p.filter.Compact(b, h, func(r *record.Record) bool {
		at := position(r)
		if !p.survives(&h, r, at) {
			return false
		}
		if last = at; r.Key != nil && r.Value == nil {
			p.out.NoteTombstone(at)
		}
		return true
	})
	if b == nil {
		return nil
	}
	if kept, _ := batch.ParseHeader(b); kept.LastOffset() < last {
		batch.SetLastOffset(b, last)
	}
	if err := p.pace(0, len(b)); err != nil {
		return err
	}
	return p.out.Append(b)
}

// publish replaces the rewritten files by the output and raises the clean point, if that changes
// anything. Only the end of a pass raises the tombstone floor of an otherwise unchanged manifest.
func (p *pass) publish(cleanPoint batch.Offset) error {
	m := p.store.Manifest()
	c := prefix.Change{Remove: p.replaced, Start: p.Start, CleanPoint: cleanPoint}
	c.Floor = min(p.Floor, max(cleanPoint, m.CleanPoint))
	if len(p.replaced) == 0 && cleanPoint <= m.CleanPoint && (cleanPoint == 0 || c.Floor <= m.Floor) {
		return nil
	}
	if err := p.flushPace(); err != nil {
		return err
	}
	if p.out.BatchBytes() > 0 {
		f, err := p.out.Finish()
		if err != nil {
			return err
		}
		c.Add, p.out = []prefix.File{f}, p.changes.NewWriter()
	}
	p.replaced = nil
	return p.changes.Publish(c)
}
