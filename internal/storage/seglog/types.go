package seglog

import (
	"fmt"
	"math"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Entry is a Raft entry in the form in which the log stores it.
type Entry struct {
	Kind    Kind
	Version uint16 // payload version of a frame; 0 for a batch
	Term    batch.Term
	// Data is a whole record batch with its base offset and term set, or a frame's payload. The log
	// borrows it only during a call; data that the log returns belongs to the caller.
	Data []byte
}

// Check returns an error if Append would panic on this entry after an entry of term previous. It
// checks neither the offset nor the checksum of a batch.
func (e *Entry) Check(previous batch.Term) error {
	_, err := e.check(previous)
	return err
}

// check is Check, and also returns the header of a batch.
func (e *Entry) check(previous batch.Term) (h batch.Header, err error) {
	if e.Kind == KindBatch {
		h, ok := batch.ParseHeader(e.Data)
		if !ok || h.Size != len(e.Data) || h.Magic != 2 || h.LastOffsetDelta < 0 || h.BaseOffset < 0 {
			return h, invalidEntryError(fmt.Sprintf("%d bytes are not exactly one batch", len(e.Data)))
		}
		if h.Term != previous || e.Term != previous {
			return h, invalidEntryError(fmt.Sprintf("batch of term %d in an entry of term %d cannot follow term %d", h.Term, e.Term, previous))
		}
		return h, nil
	}
	if !e.Kind.isEntry() || e.Version == 0 || len(e.Data) > maxEntryBytes-frameHeaderSize {
		return h, invalidEntryError(fmt.Sprintf("invalid frame: kind %d, version %d, %d bytes", e.Kind, e.Version, len(e.Data)))
	}
	if e.Term > math.MaxInt32 || e.Term != previous && (e.Term < previous || e.Kind != KindEmpty) {
		return h, invalidEntryError(fmt.Sprintf("frame of kind %d and term %d cannot follow term %d", e.Kind, e.Term, previous))
	}
	return h, nil
}

// Identity names the owner of a log. It is stored in each segment's header frame.
type Identity struct {
	Cluster   [16]byte
	Group     raftid.Group
	Replica   raftid.Replica
	Topic     [16]byte // zero for the metadata group
	Partition int32    // -1 for the metadata group
}

// SegmentInfo describes one segment.
type SegmentInfo struct {
	First        raftid.Index // index of the first entry, even if the segment is empty
	FirstOffset  batch.Offset // offset of the first batch, even if there is none
	PreviousTerm batch.Term   // term of the entry before First
	NextOffset   batch.Offset // offset after the last batch
	Entries      int
	Bytes        int64 // file size, including the header
	// MaxTimestamp is the largest record timestamp in Unix milliseconds, or -1 if no batch has one.
	MaxTimestamp int64
}
