package batch

import (
	"bytes"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func seeds(f *testing.F) {
	valid := seal(clientBatch())
	f.Add(valid)
	f.Add(valid[:HeaderSize])
	f.Add(valid[:atMagic+1])
	f.Add(append(seal(clientBatch()), valid...))
	f.Add([]byte{})
}

// FuzzCheckProduce checks that no input panics and that accepted batches satisfy the package
// invariants. It also tries each input with a corrected CRC.
func FuzzCheckProduce(f *testing.F) {
	seeds(f)
	f.Fuzz(func(t *testing.T, data []byte) {
		checkInvariants(t, data)
		if len(data) >= HeaderSize {
			checkInvariants(t, reseal(bytes.Clone(data)))
		}
	})
}

func checkInvariants(t *testing.T, data []byte) {
	h, fault := CheckProduce(data)
	if parsed, _ := ParseHeader(data); h != parsed {
		t.Fatalf("checked header %+v, parsed %+v", h, parsed)
	}
	if fault != FaultNone {
		if fault.Class() == ClassNone {
			t.Fatalf("fault %d has no class", fault)
		}
		return
	}
	s := h.Identity()
	if h.Size != len(data) || h.Count < 1 || h.NextOffset() != Offset(h.Count) ||
		(s.ID < 0) != (s.First < 0) || (s.ID < 0) != (s.Last < 0) {
		t.Fatalf("accepted invalid header %+v, identity %+v, %d bytes", h, s, len(data))
	}
	stored := append(bytes.Clone(data), "more"...)
	SetOffsetAndTerm(stored, 12, 3)
	if _, err := CheckStored(stored); err != nil {
		t.Fatal(err)
	}
}

// FuzzParseHeader checks that no input panics and that kmsg re-encodes the header unchanged.
func FuzzParseHeader(f *testing.F) {
	seeds(f)
	f.Fuzz(func(t *testing.T, data []byte) {
		h, ok := ParseHeader(data)
		if ok != (len(data) >= HeaderSize) {
			t.Fatalf("%d bytes: %v", len(data), ok)
		}
		if !ok {
			return
		}
		again := kmsg.RecordBatch{
			FirstOffset: int64(h.BaseOffset), Length: int32(h.Size - lengthOrigin), PartitionLeaderEpoch: int32(h.Term),
			Magic: h.Magic, CRC: int32(h.CRC), Attributes: h.Attributes, LastOffsetDelta: h.LastOffsetDelta,
			FirstTimestamp: h.BaseTimestamp, MaxTimestamp: h.MaxTimestamp, ProducerID: int64(h.ProducerID),
			ProducerEpoch: int16(h.ProducerEpoch), FirstSequence: int32(h.BaseSequence), NumRecords: h.Count,
		}
		if got := again.AppendTo(nil); !bytes.Equal(got, data[:HeaderSize]) {
			t.Fatalf("read %x, wrote %x", data[:HeaderSize], got)
		}
	})
}
