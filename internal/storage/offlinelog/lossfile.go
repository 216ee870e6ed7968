package offlinelog

import (
	"encoding/binary"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// The loss file is in a partition's directory while it gives up records. A repaired log no longer
// shows what was lost, so a repeated command reads that here. Package raftlog adds and verifies
// the checksum. The layout, big-endian:
//
//	 0+8   "OMQLOSS1"
//	 8+8   the replica's term during the repair
//	16+1   1 if the end of the log is removed
//	17+1   1 if the snapshots are replaced
//	18+1   1 if accept-loss wrote it
//	19+4   number of gaps
//	23     first and next offset, each i64, of head, tail, the gaps and the ranges of forgotten keys
//	last 4 CRC-32C of everything before
//
// A loss that revives values or restores markers has the magic "OMQLOSS2", and these fields between
// the tail and the gaps:
//
//	55+1   1 if older values may come back
//	56+4   number of markers
//	60     for each: the first offset of its transaction, i64, and the marker
//
// A loss that records a lost range has the magic "OMQLOSS3". It has those fields too, and the first
// and next offset of the range follow the markers.
var (
	lossMagic         = [8]byte([]byte("OMQLOSS1"))
	extendedLossMagic = [8]byte([]byte("OMQLOSS2"))
	rangeLossMagic    = [8]byte([]byte("OMQLOSS3"))
)

type lossHeader struct {
	Magic                        [8]byte
	Term                         uint64
	Truncates, Rewinds, Discards bool
	Gaps                         uint32
	Head, Tail                   OffsetRange
}

// lossExtension follows the header, unless that has lossMagic.
type lossExtension struct {
	Revives bool
	Markers uint32
}

// savedMarker is a Transaction.Marker, whose proof the repair removes from the log.
type savedMarker struct {
	First  batch.Offset
	Marker [batch.MarkerSize]byte
}

// lossFile is the content of the loss file.
type lossFile struct {
	loss *Loss // nil if the file is corrupt
	term uint64
	// rewinds, discards and lostRange are those of the discardPlan.
	rewinds, discards bool
	lostRange         *lostrange.Range
	// markers are set only in a file that was read. They are written from loss.Transactions.
	markers []savedMarker
}

// markerOf returns the saved marker of a transaction, or nil.
func (f *lossFile) markerOf(t Transaction) []byte {
	for _, saved := range f.markers {
		if h, _ := batch.ParseHeader(saved.Marker[:]); h.ProducerID == t.Producer && saved.First == t.Offsets.First {
			return saved.Marker[:]
		}
	}
	return nil
}

// sum returns the whole loss, given what is left of it.
func (f *lossFile) sum(left Loss) Loss {
	if f.loss == nil {
		return left
	}
	return f.loss.and(left)
}

func writeLossFile(cfg raftlog.Config, f lossFile) error {
	b, err := encodeLossFile(f)
	if err != nil {
		return err
	}
	return raftlog.Closed(cfg).WriteLossFile(b)
}

// readLossFile returns nil if no loss is unfinished.
func readLossFile(cfg raftlog.Config) (*lossFile, error) {
	b, unfinished, err := raftlog.Closed(cfg).ReadLossFile()
	if !unfinished {
		return nil, err
	}
	return new(decodeLossFile(b)), nil
}

func encodeLossFile(f lossFile) (b []byte, err error) {
	l := f.loss
	header := lossHeader{
		Magic: lossMagic, Term: f.term, Truncates: l.Truncates, Rewinds: f.rewinds, Discards: f.discards,
		Gaps: uint32(len(l.Gaps)), Head: l.Head, Tail: l.Tail,
	}
	var markers []savedMarker
	for _, t := range decided(l.Transactions) {
		markers = append(markers, savedMarker{First: t.Offsets.First, Marker: [batch.MarkerSize]byte(t.Marker)})
	}

	// A running node writes only the first format, which all releases read.
	parts := []any{&header}
	if l.Revives || len(markers) > 0 || f.lostRange != nil {
		header.Magic = extendedLossMagic
		parts = append(parts, lossExtension{Revives: l.Revives, Markers: uint32(len(markers))}, markers)
	}
	if f.lostRange != nil {
		header.Magic = rangeLossMagic
		parts = append(parts, f.lostRange)
	}
	for _, part := range append(parts, slices.Concat(l.Gaps, l.Keys)) {
		if b, err = binary.Append(b, binary.BigEndian, part); err != nil {
			return nil, err
		}
	}
	return b, nil
}

func decodeLossFile(b []byte) lossFile {
	var h lossHeader
	at, err := binary.Decode(b, binary.BigEndian, &h)
	known := h.Magic == lossMagic || h.Magic == extendedLossMagic || h.Magic == rangeLossMagic
	if err != nil || !known {
		return lossFile{}
	}

	var extension lossExtension
	if h.Magic != lossMagic {
		n, err := binary.Decode(b[at:], binary.BigEndian, &extension)
		if err != nil {
			return lossFile{}
		}
		at += n
	}
	var markers []savedMarker
	for range extension.Markers {
		var saved savedMarker
		n, err := binary.Decode(b[at:], binary.BigEndian, &saved)
		if err != nil {
			return lossFile{}
		}
		at += n
		markers = append(markers, saved)
	}
	var lost *lostrange.Range
	if h.Magic == rangeLossMagic {
		lost = new(lostrange.Range)
		n, err := binary.Decode(b[at:], binary.BigEndian, lost)
		if err != nil {
			return lossFile{}
		}
		at += n
	}

	l := &Loss{Head: h.Head, Tail: h.Tail, Truncates: h.Truncates, Revives: extension.Revives}
	for ; at+16 <= len(b); at += 16 {
		r := OffsetRange{batch.Offset(binary.BigEndian.Uint64(b[at:])), batch.Offset(binary.BigEndian.Uint64(b[at+8:]))}
		if len(l.Gaps) < int(h.Gaps) {
			l.Gaps = append(l.Gaps, r)
		} else {
			l.Keys = append(l.Keys, r)
		}
	}
	return lossFile{loss: l, term: h.Term, rewinds: h.Rewinds, discards: h.Discards, lostRange: lost, markers: markers}
}
