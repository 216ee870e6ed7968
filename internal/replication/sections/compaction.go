package sections

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// Compaction is a partition's applied compaction state.
type Compaction = snapshot.Compaction

// ParseCompaction decodes the payload of a compact entry.
var ParseCompaction = snapshot.ParseCompaction

// compactionSection returns the data of the snapshot's section, or nil for the zero value.
func compactionSection(c Compaction) []byte {
	if c == (Compaction{}) {
		return nil
	}
	return c.AppendTo(nil)
}

func checkCompaction(data []byte) error {
	c, err := ParseCompaction(data)
	switch {
	case err != nil:
		return err
	case c == Compaction{}:
		return snapshot.ErrEmptySection
	case min(c.Floor, c.Mark, c.Target) < 0:
		return fmt.Errorf("invalid floor %d, mark %d or target %d", c.Floor, c.Mark, c.Target)
	}
	return nil
}
