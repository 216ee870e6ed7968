package leadertable

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

const (
	rowBytes = 22 // size of a row without its ISR
	// inSyncMax is the maximum number of ISR members in a row.
	inSyncMax = 64

	flagReady = 1
)

// GroupRow is a Row with its Raft group ID.
type GroupRow struct {
	Group raftid.Group
	Row
}

// AppendTo appends the row's encoding to b. Integers are big-endian:
//
//	group   u64
//	leader  u64  a replica on the sending node; 0: the sender no longer leads
//	term    u32
//	flags   u8   1: ready
//	count   u8
//	ISR     u64  count replica IDs, ascending
func (r GroupRow) AppendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(r.Group))
	b = binary.BigEndian.AppendUint64(b, uint64(r.Leader))
	b = binary.BigEndian.AppendUint32(b, uint32(r.Term))
	flags := byte(0)
	if r.Ready {
		flags = flagReady
	}
	inSync := r.InSync[:min(len(r.InSync), inSyncMax)]
	b = append(b, flags, byte(len(inSync)))
	for _, id := range inSync {
		b = binary.BigEndian.AppendUint64(b, uint64(id))
	}
	return b
}

var errMalformedRow = errors.New("malformed leadership row")

// ParseRows decodes the rows that node from sent. Each must name a replica on that node as the
// leader, or no leader. If any row is malformed, ParseRows returns an error and no rows.
func ParseRows(from uint32, body []byte) ([]GroupRow, error) {
	rows := make([]GroupRow, 0, len(body)/(rowBytes+3*8))
	for in := fields.NewReader(body); len(in.Src) > 0; {
		r := GroupRow{Group: raftid.Group(in.Uint64())}
		r.Leader = raftid.Replica(in.Uint64())
		r.Term = batch.Term(in.Uint32())
		r.Ready = in.Enum(0, flagReady) == flagReady
		for range in.Enum(0, inSyncMax) {
			r.InSync = append(r.InSync, raftid.Replica(in.Uint64()))
		}

		leads := r.Leader != 0
		if !in.Ok() || r.Group == metadataGroup || r.Term == 0 || r.Term > maxTerm ||
			leads && uint32(r.Leader.Node()) != from || !leads && (r.Ready || len(r.InSync) > 0) ||
			!slices.IsSorted(r.InSync) {
			return nil, errMalformedRow
		}
		rows = append(rows, r)
	}
	return rows, nil
}
