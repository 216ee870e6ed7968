package batch

import (
	"bytes"
	"testing"
)

func TestOnlyCompactedBatchesMayHaveGaps(t *testing.T) {
	for count, want := range []struct{ gaps, stored bool }{1: {gaps: true}, 2: {gaps: true}, 3: {stored: true}, 4: {}} {
		b := clientBatch()
		b.NumRecords = int32(count)
		_, storedErr := CheckStored(seal(b))
		h, err := CheckCompacted(seal(b))
		if h.HasGaps() != want.gaps || (storedErr == nil) != want.stored || (err == nil) != (want.gaps || want.stored) {
			t.Errorf("%d records: HasGaps = %t, CheckStored = %v, CheckCompacted = %v, want %+v", count, h.HasGaps(), storedErr, err, want)
		}
	}
}

// The batch has the offsets 10 to 12. Survivors that do not fit into them are a bug.
func TestSetSurvivorsAgainstKmsg(t *testing.T) {
	valid := map[Survivors]bool{{1, 10, 5}: true, {1, 11, 5}: true, {1, 12, 5}: true, {2, 11, 5}: true, {2, 12, 5}: true, {3, 12, 5}: true}
	for count := range int32(5) {
		for last := Offset(9); last <= 13; last++ {
			s, want := Survivors{count, last, 5}, clientBatch()
			want.FirstOffset = 10
			got := append(seal(want)[:HeaderSize], "rest"...)
			want.NumRecords, want.LastOffsetDelta, want.MaxTimestamp, want.Records = count, int32(last-10), 5, []byte("rest")
			func() {
				defer func() {
					if r := recover(); (r == nil) != valid[s] {
						t.Errorf("%+v: panic = %v, want valid = %t", s, r, valid[s])
					}
				}()
				if SetSurvivors(got, s); !bytes.Equal(got, seal(want)) {
					t.Errorf("%+v: batch = %x, want %x", s, got, seal(want))
				}
			}()
		}
	}
}

func TestAppendTimeSurvivesCompaction(t *testing.T) {
	b, want := seal(clientBatch()), clientBatch()
	if h, _ := ParseHeader(b); h.AppendTime() != 0 {
		t.Errorf("AppendTime = %d with CreateTime, want 0", h.AppendTime())
	}
	want.Attributes, want.MaxTimestamp = timestampTypeBit, 1234
	if SetAppendTime(b, 1234); !bytes.Equal(b, seal(want)) {
		t.Errorf("batch = %x, want %x", b, seal(want))
	}
	if got := SetSurvivors(b, Survivors{Count: 1, MaxTimestamp: 5}).AppendTime(); got != 1234 {
		t.Errorf("AppendTime = %d after compaction, want 1234", got)
	}
}
