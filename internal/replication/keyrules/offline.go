package keyrules

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// AppendFrameRows appends the rows of a keys frame's payload to dst, unless the frame is invalid or
// was not written for the batch with header h. It is the raftlog.KeyRows of repairs and restores.
func AppendFrameRows(dst []keyindex.Row, payload []byte, h batch.Header) []keyindex.Row {
	if f, err := ParseKeys(payload); err == nil && f.Belongs(h) {
		return f.AppendRows(dst)
	}
	return dst
}
