package sections

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// NoteGaps applies a committed batch to the gaps of a partition with the given rules version. frame
// is the keys frame directly before the batch, or nil.
func NoteGaps(s *gaps.State, rules uint16, h batch.Header, data []byte, frame *keyrules.KeysFrame) {
	switch {
	case rules < dedupe.Rules3: // older releases could not read the section
	case h.Transactional():
		s.ApplyTransactional(h, data)
	case frame != nil:
		s.Add(frame.Dropped(h))
	}
}
