package keyrules

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// A layout is written as its fields in hexadecimal, which spaces separate. Slashes add values that
// the field must not have, so "01/02/ff" is a byte that is 01 in the sample, and is rejected as 02
// or ff.

// reencoders decode a payload and encode it again.
var reencoders = []func(b []byte) ([]byte, error){
	func(b []byte) ([]byte, error) { c, err := ParseChange(b); return c.AppendTo(nil), err },
	func(b []byte) ([]byte, error) { s, err := ParseState(b); return s.AppendTo(nil), err },
	func(b []byte) ([]byte, error) { d, err := ParseDuplicates(b); return d.AppendTo(nil), err },
	func(b []byte) ([]byte, error) {
		f, err := ParseKeys(b)
		var keys []Key
		for _, row := range f.AppendRows(nil) {
			keys = append(keys, Key{Fingerprint: row.Fingerprint, Checksum: row.Checksum, Delta: int32(row.Offset - f.base)})
		}
		h := batch.Header{BaseOffset: f.base, CRC: f.crc, Count: MaxKeysPerBatch}
		if f.offsetGaps {
			h.LastOffsetDelta = h.Count
		}
		return AppendKeys(nil, h, keys, f.Counts, f.Digest), err
	},
}

var sampleHeader = batch.Header{BaseOffset: 5, CRC: 0x01020304, Count: 2, LastOffsetDelta: 3}

var sampleCounts = Counts{1, 2, 3, 4}

var sampleDigest = Digest{0xd1, 15: 0xd2}

// fullState returns a state that uses every field of cluster version 3, or with hashed of version
// 4.
func fullState(hashed bool) *State {
	settings := testSettings()
	settings.IgnoreCase, settings.Partitions, settings.Missing, settings.Conflict = true, 6, MissingReject, ConflictDeadLetter
	settings.Hashed = hashed
	s := stateWith(settings)
	s.AddKeys(1, 1, 1)
	s.Expire(100 * minute)
	s.AddKeys(100*minute, 1, 2)
	s.AddKeys(101*minute, 3, 9)
	s.Count(sampleCounts)
	return s
}

// Replicas compare encodings, so they do not notice a field that the encoding omits.
func TestEncodingCoversEveryField(t *testing.T) {
	notStored := []string{
		"State.last.Settings.SourceRevision", "State.last.Settings.LearnRevision", "State.last.Settings.Mirror", "State.last.Learned",
	}
	var wantSet func(name string, v reflect.Value)
	wantSet = func(name string, v reflect.Value) {
		if v.Kind() == reflect.Struct {
			for i := range v.NumField() {
				wantSet(name+"."+v.Type().Field(i).Name, v.Field(i))
			}
		} else if v.IsZero() && !slices.Contains(notStored, name) {
			t.Errorf("fullState does not set %s", name)
		}
	}
	s := fullState(true)
	s.last.Learning = true // of cluster version 6
	wantSet("State", reflect.ValueOf(*s))
	encoded := s.AppendTo(nil)
	parsed, err := ParseState(encoded)
	must(t, err)
	if parsed.scheme.Equal(s.scheme) {
		parsed.scheme = s.scheme
	}
	if !reflect.DeepEqual(parsed, s) || len(encoded) != s.Size() {
		t.Errorf("%d bytes give %+v, want %d and %+v", len(encoded), *parsed, s.Size(), *s)
	}
}

// samples returns a payload of cluster version 2 for each of the reencoders, and then those
// of versions 3 and 4.
func samples() [][]byte {
	s := stateWith(testSettings())
	s.AddKeys(0, 1, 2)
	s.AddKeys(minute, 3, 9)
	return [][]byte{
		s.last.AppendTo(nil),
		s.AppendTo(nil),
		Duplicates{batch.Identity{ID: 7, Epoch: 1, First: 2, Last: 3}, NoOffset, Counts{}, Digest{}}.AppendTo(nil),
		AppendKeys(nil, sampleHeader, []Key{{keyindex.Fingerprint{1}, 8, 0, 8}, {keyindex.Fingerprint{2}, 9, 2, 9}}, Counts{}, Digest{}),
		fullState(false).last.AppendTo(nil),
		fullState(false).AppendTo(nil),
		Duplicates{batch.Identity{ID: 7}, 5, sampleCounts, Digest{}}.AppendTo(nil),
		AppendKeys(nil, sampleHeader, []Key{{Checksum: 8}}, sampleCounts, Digest{}),
		fullState(true).last.AppendTo(nil),
		fullState(true).AppendTo(nil),
		Duplicates{batch.Identity{ID: 7}, 5, sampleCounts, sampleDigest}.AppendTo(nil),
		AppendKeys(nil, sampleHeader, []Key{{Checksum: 8}}, sampleCounts, sampleDigest),
	}
}

// The layouts are stored, and so must not change.
func TestLayouts(t *testing.T) {
	const minus1, zero = "ffffffffffffffff", "0000000000000000"
	change := "000000000000000a " + zero + "/" + minus1 + " abcdef" + strings.Repeat("00", 29) + " 01/00/02/04 00/02 00/03" +
		" 000000000036ee80/000000000000ea5f/000000009a7ec801/040000000036ee80 00000000000dbba0/000000000036ee81 00000000000003e8/" + zero + " 02/03 6964"
	change3 := "000000000000000a 0000000000000001 abcdef" + strings.Repeat("00", 29) + " c1/c0/c2/83/41/d1 01 02" +
		" 000000000036ee80 00000000000dbba0 00000000000003e8 02 6964 00000006/00000000/ffffffff"
	counts := " 0000000000000001/" + minus1 + " 0000000000000002/1000000000000001 0000000000000003 0000000000000004"
	change4 := strings.Replace(change3, " c1/c0/c2/83/41/d1 ", " e1/e0/f1/20 ", 1)
	spans := " 0000000000000001 00000002/00000003 00000000005b8d80 0000000000000002 0000000000000001" +
		" 00000000005c77e0 0000000000000009 0000000000000003"
	digest := " d1" + strings.Repeat("00", 14) + "d2/" + zero + zero
	layouts := []string{
		change,
		change + " " + minus1 + "/fffffffffffffffe 00000002/00000001/ffffffff " +
			zero + "/000000000000ea61 0000000000000002/" + zero + " 0000000000000001/" + zero +
			" 000000000000ea60 0000000000000009/0000000000000002 0000000000000003/7fffffffffffffff",
		"0000000000000007/" + minus1 + " 0001/ffff 00000002/00000004 00000003/80000003 ffffffff80000000/" + minus1,
		"01/02 0000000000000005/" + minus1 + " 01020304 01" + strings.Repeat("00", 15) + " 00000008 00000000/ffffffff/00000002" +
			" 02" + strings.Repeat("00", 15) + " 00000009 00000002",
		change3,
		change3 + spans + counts,
		"0000000000000007 0000 00000000 00000000 0000000000000005" + counts,
		"03/01/07 0000000000000005 01020304" + counts + " " + zero + zero + " 00000008 00000000",
		change4,
		change4 + spans + counts,
		"0000000000000007 0000 00000000 00000000 0000000000000005" + counts + digest,
		"07/03/0f 0000000000000005 01020304" + counts + digest + " " + zero + zero + " 00000008 00000000",
	}
	for kind, sample := range samples() {
		reencode, at := reencoders[kind%len(reencoders)], 0
		for field := range strings.FieldsSeq(layouts[kind]) {
			values := strings.Split(field, "/")
			end := at + len(values[0])/2
			if got := hex.EncodeToString(sample[at:end]); got != values[0] {
				t.Fatalf("payload %d has %s at byte %d, want %s", kind, got, at, values[0])
			}
			for _, invalid := range values[1:] {
				b, _ := hex.DecodeString(invalid)
				if _, err := reencode(slices.Concat(sample[:at], b, sample[end:])); err == nil {
					t.Errorf("payload %d: %s at byte %d is accepted", kind, invalid, at)
				}
			}
			at = end
		}
		if got, err := reencode(sample); err != nil || !bytes.Equal(got, sample) || at != len(sample) {
			t.Errorf("payload %d of %d bytes: %x, %v, want %x", kind, at, got, err, sample)
		}
		for _, b := range [][]byte{sample[:1], sample[:len(sample)-1], append(sample, 0), slices.Concat(sample, make([]byte, countsBytes))} {
			if _, err := reencode(b); err == nil {
				t.Errorf("payload %d is accepted with %d of %d bytes", kind, len(b), len(sample))
			}
		}
	}
}

func TestKeysFrameBelongsOnlyToItsBatch(t *testing.T) {
	f, err := ParseKeys(samples()[3])
	must(t, err)
	if rows := f.AppendRows(nil); !f.Belongs(sampleHeader) || len(rows) != 2 || rows[1] != (keyindex.Row{Fingerprint: keyindex.Fingerprint{2}, Offset: 7, Checksum: 9}) {
		t.Errorf("belongs = %t, rows = %v", f.Belongs(sampleHeader), rows)
	}
	for i, change := range []func(*batch.Header){
		func(h *batch.Header) { h.BaseOffset++ },
		func(h *batch.Header) { h.CRC++ },
		func(h *batch.Header) { h.Count = 4 },
		func(h *batch.Header) { h.Count = 1 },
	} {
		h := sampleHeader
		if change(&h); f.Belongs(h) {
			t.Errorf("change %d: the frame belongs to %+v", i, h)
		}
	}
}

func TestDuplicatesFitOnlyBehindTheirOriginals(t *testing.T) {
	wrapping := Duplicates{batch.Identity{ID: 7, First: 1<<31 - 1, Last: 1}, 4, Counts{}, Digest{}}
	plain := Duplicates{batch.Identity{ID: -1, Epoch: -1, First: -1, Last: -1}, NoOffset, Counts{}, Digest{}}
	if _, err := ParseDuplicates(plain.AppendTo(nil)); err != nil || !wrapping.Fits(7) || wrapping.Fits(6) || wrapping.Fits(0) || !plain.Fits(0) {
		t.Errorf("offsets 4 to 6 must fit from 7 on, and NoOffset anywhere; error %v", err)
	}
}

// Whatever a parser accepts is canonical.
func FuzzParsers(f *testing.F) {
	for _, sample := range samples() {
		f.Add(sample)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		for kind, reencode := range reencoders {
			if got, err := reencode(b); err == nil && !bytes.Equal(got, b) {
				t.Errorf("payload %d: %x is encoded again as %x", kind, b, got)
			}
		}
	})
}
