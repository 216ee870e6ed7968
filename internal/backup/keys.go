package backup

import (
	"context"
	"fmt"
	"io"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// keysCopy is the copy of a partition's key runs: a manifest that has only Runs and KeysEnd.
type keysCopy struct{ manifestText }

// IsZero reports whether the partition has never written a run.
func (k keysCopy) IsZero() bool { return k.KeysEnd == 0 }

// decodeKeys decodes adminapi.LogRange.Keys.
func decodeKeys(encoded []byte) (k keysCopy, err error) {
	if encoded == nil {
		return k, nil
	}
	if k.Manifest, err = prefix.DecodeManifest("key runs of the leader", encoded); err != nil {
		return k, fmt.Errorf("%w: %w", ErrNewerFormat, err)
	}
	return k, nil
}

// keysNeeded returns the offset below which the snapshots need key runs.
func (l *logCopy) keysNeeded() (needed batch.Offset) {
	for _, s := range l.Segments {
		needed = max(needed, s.KeysNeeded)
	}
	return needed
}

// copyKeys replaces the copy's key runs with the leader's, unless those end too early for the
// snapshots of an earlier leader. It prefers the leader's even if the copy's suffice, because they lack
// the keys of any records that the cluster has given up.
func (c *copier) copyKeys(ctx context.Context) error {
	if c.leaderKeys.KeysEnd < c.log.keysNeeded() {
		return nil
	}
	if err := c.copyFiles(ctx, c.leaderKeys.Runs); err != nil {
		return err
	}
	c.log.Keys = c.leaderKeys
	return nil
}

// keyLoss is what a restore with RestoreOptions.SkipCorrupt loses of a partition's key runs.
type keyLoss struct {
	// corrupt are the offsets of the runs that are left out.
	corrupt []raftlog.OffsetRange
	// forgotten are the offsets of records that are not lost, but whose keys the restored log cannot supply.
	forgotten []raftlog.OffsetRange
}

// salvageKeys removes the corrupt runs from kept, which is what remains of was.
func (r *restorer) salvageKeys(ctx context.Context, was logCopy, kept *logCopy) (loss keyLoss, _ error) {
	if len(kept.Segments) == 0 { // the secret is in the snapshots
		kept.Keys = keysCopy{}
		if end := max(kept.End.Offset, was.LogStart); len(was.Keys.Runs) > 0 && was.Keys.Runs[0].First < end {
			loss.forgotten = []raftlog.OffsetRange{{First: was.Keys.Runs[0].First, Next: end}}
		}
		return loss, nil
	}
	kept.Keys.Runs = nil
	for _, f := range was.Keys.Runs {
		switch err := r.backup.readFile(ctx, was.Group, f, r.Progress, io.Discard); {
		case err == nil:
			kept.Keys.Runs = append(kept.Keys.Runs, f)
		case isDamage(err):
			loss.corrupt = append(loss.corrupt, raftlog.OffsetRange{First: f.First, Next: f.Next})
		default:
			return loss, err
		}
	}
	restorable := raftlog.OffsetRange{First: kept.logNeededFrom(), Next: max(was.End.Offset, was.Keys.KeysEnd)}
	loss.forgotten = raftlog.Subtract(loss.corrupt, []raftlog.OffsetRange{{First: was.LogStart, Next: kept.LogStart}, restorable})
	return loss, nil
}
