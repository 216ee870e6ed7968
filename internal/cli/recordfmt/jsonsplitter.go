package recordfmt

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/recordjson"
)

// batchBytesMax limits input of the form {"records": [...]}, which is held in memory. It is eight
// times the limit of the HTTP API.
const batchBytesMax = 64 << 20

// JSONSplitter is a Splitter that also accepts {"records": [...]} as the whole input. Each of those
// records then counts as a line.
type JSONSplitter struct {
	*Splitter
	// Batch means that the input has that form.
	Batch bool

	sure bool   // Batch is final
	held []byte // the input so far, unless it is known to be JSON Lines
}

// Write is like Splitter.Write.
func (s *JSONSplitter) Write(block []byte) error {
	if s.sure && !s.Batch {
		return s.Splitter.Write(block)
	}

	s.held = append(s.held, block...)
	if len(s.held) > batchBytesMax {
		return fmt.Errorf("the input exceeds %d bytes before a line with a record: convert it with `jq -c '.records[]'`", batchBytesMax)
	}
	s.Batch, s.sure = recordjson.IsBatch(s.held)
	if s.sure && !s.Batch {
		return s.release()
	}
	return nil
}

// End is like Splitter.End. For a batch, its error names the record.
func (s *JSONSplitter) End() error {
	if s.Batch {
		s.BareCR = nil // a record may have several lines
		return recordjson.SplitBatch(s.held, s.emit)
	}

	if err := s.release(); err != nil {
		return err
	}
	return s.Splitter.End()
}

// release passes the held input on as lines.
func (s *JSONSplitter) release() error {
	held := s.held
	s.held = nil
	return s.Splitter.Write(held)
}
