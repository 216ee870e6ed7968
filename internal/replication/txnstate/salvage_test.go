package txnstate

import (
	"encoding/binary"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// A log is a string of one producer's entries: ( is a begin frame, r a record, C and A are markers,
// ? is unreadable, and ! is a record that is readable only later. Each record is then c for
// committed, a for aborted or u for undecided.
func TestSalvageDecidesOnlyWhatIsProven(t *testing.T) {
	for log, want := range map[string]string{
		"(rC(rA(r": "cau",
		"(r?r?rC":  "ccc",
		"(r?rA":    "aa",
		"(r??rC":   "uc",
		"(r??C":    "u",
		"(r?(rC":   "uc",
		"(rA?rC":   "ac",
		"???rA(rC": "ac",
		"(!A(rC":   "uc",
	} {
		s := NewSalvage(State{}, 0)
		var records [][]byte
		for offset, entry := range log {
			b, _ := batch.NewMarker(7, 0, entry == 'C', 0, 0)
			batch.SetOffsetAndTerm(b, batch.Offset(offset), 1)
			if entry == 'r' || entry == '!' {
				const atAttributes, transactional = 21, 0x10
				binary.BigEndian.PutUint16(b[atAttributes:], transactional)
				records = append(records, b)
			}

			switch h, _ := batch.ParseHeader(b); entry {
			case '(':
				s.Begin(7)
			case '?', '!':
				s.Skip(1)
			default:
				s.Add(h, b)
			}
		}

		got := ""
		for _, b := range records {
			switch size, aborted, _ := s.Decided(b, nil); {
			case size == 0:
				got += "u"
			case len(aborted) > 0:
				got += "a"
			default:
				got += "c"
			}
		}
		if got != want {
			t.Errorf("%s: outcomes = %s, want %s", log, got, want)
		}
	}
}
