package seglog

import (
	"fmt"
	"sort"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// FramePosition is the place of a frame in the log.
type FramePosition struct {
	Index raftid.Index
	// Offset is that of the next batch.
	Offset batch.Offset
}

// FramesOver returns the frames of a kind that are the latest one for some offset in [from, to),
// ascending. The first one is above from if the log has no earlier frame. It reads the whole index of
// each segment, backward from the offset to.
func (l *Log) FramesOver(kind Kind, from, to batch.Offset) (found []FramePosition, _ error) {
	err := l.retryRead(func() (err error) {
		found, err = l.framesOver(kind, from, to)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("find frames before offset %d in log %s: %w", to, l.cfg.Dir, err)
	}
	return found, nil
}

func (l *Log) framesOver(kind Kind, from, to batch.Offset) (found []FramePosition, err error) {
	v := l.view()
	k := sort.Search(len(v.segments)-1, func(k int) bool { return v.tailOf(k).offset >= to })

	for ; err == nil && k >= 0 && (len(found) == 0 || found[0].Offset > from); k-- {
		var inSegment []FramePosition
		i := v.segments[k].first
		err = v.each(k, 0, func(r record) bool {
			if r.kind == kind && r.offset < to {
				inSegment = append(inSegment, FramePosition{Index: i, Offset: r.offset})
			}
			i++
			return r.offset < to
		})
		found = append(inSegment, found...)
	}

	var latest []FramePosition
	for i, f := range found {
		if i == len(found)-1 || found[i+1].Offset > max(f.Offset, from) {
			latest = append(latest, f)
		}
	}
	return latest, l.checkRemoved(err, v.segments[0], v.segments[len(v.segments)-1])
}
