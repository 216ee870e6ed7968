package seglog

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// CreateUnsynced is like Create, but syncs nothing, and cfg.Dir must hold no segment. The caller
// must make the files and their names durable before it appends to the log (L3).
func CreateUnsynced(cfg Config, first Index, previous batch.Term, firstOffset batch.Offset) (*Log, error) {
	cfg, err := cfg.withDefaults()
	s := newSegment(cfg.Dir, logPosition{index: first, offset: firstOffset, term: previous})
	if err == nil {
		err = s.writeHeader(cfg)
	}
	if err == nil {
		err = s.createIndex(cfg)
	}
	if err != nil {
		return nil, fmt.Errorf("create log %s: %w", cfg.Dir, errors.Join(err, s.close()))
	}
	return &Log{cfg: cfg, segments: []*segment{s}, marks: map[Index]mark{}}, nil
}
