package leadertable

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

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
	for len(body) > 0 {
		if len(body) < rowBytes {
			return nil, errMalformedRow
		}
		r := GroupRow{Group: raftid.Group(binary.BigEndian.Uint64(body)), Row: Row{
			Leader: raftid.Replica(binary.BigEndian.Uint64(body[8:])),
			Term:   batch.Term(binary.BigEndian.Uint32(body[16:])),
		}}
		flags, count := body[20], int(body[21])
		body = body[rowBytes:]
		r.Ready = flags == flagReady
		leads := r.Leader != 0
		if flags > flagReady || r.Group == metadataGroup || r.Term == 0 || r.Term > maxTerm ||
			leads && uint32(r.Leader.Node()) != from || !leads && (r.Ready || count > 0) ||
			count > inSyncMax || len(body) < 8*count {
			return nil, errMalformedRow
		}
		for range count {
			r.InSync = append(r.InSync, raftid.Replica(binary.BigEndian.Uint64(body)))
			body = body[8:]
		}
		if !slices.IsSortedFunc(r.InSync, cmp.Compare[raftid.Replica]) {
			return nil, errMalformedRow
		}
		rows = append(rows, r)
	}
	return rows, nil
}
