package keyrules

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// stateFrom returns a state without keys, whose key floor is at an offset.
func stateFrom(floor batch.Offset, keysMax int64) *State {
	s := NewState()
	s.Apply(Change{Settings: Settings{By: ByHeader, Header: "id", Window: time.Hour, KeysMax: keysMax}, Secret: Secret{1}, Floor: floor})
	return s
}

func rowsAt(offsets ...batch.Offset) (rows []keyindex.Row) {
	for _, offset := range offsets {
		rows = append(rows, keyindex.Row{Fingerprint: keyindex.Fingerprint{byte(offset)}, Offset: offset, Checksum: 7})
	}
	return rows
}

func TestLearnedKeysSurviveTheirEncoding(t *testing.T) {
	c := stateFrom(100, 1000).Learn(90, rowsAt(90, 99), 5)
	encoded := c.AppendTo(nil)
	if got, err := ParseChange(encoded); err != nil || !reflect.DeepEqual(got, c) {
		t.Fatalf("ParseChange = %+v, %v; want %+v", got, err, c)
	}
	if got := keyindex.LearnedBelow(encoded); got != 100 {
		t.Errorf("LearnedBelow = %d, want 100", got)
	}

	forget, _ := stateFrom(100, 1000).Forget(120)
	for _, withoutRows := range []Change{forget, stateFrom(100, 1000).last} {
		if got := keyindex.LearnedBelow(withoutRows.AppendTo(nil)); got != 0 {
			t.Errorf("LearnedBelow(%+v) = %d, want 0", withoutRows, got)
		}
	}

	invalid := map[string][]byte{
		"truncated":       encoded[:len(encoded)-1],
		"below the floor": stateFrom(100, 1000).Learn(90, rowsAt(89), 5).AppendTo(nil),
		"at the end":      stateFrom(100, 1000).Learn(90, rowsAt(100), 5).AppendTo(nil),
		"unordered":       stateFrom(100, 1000).Learn(90, rowsAt(95, 95), 5).AppendTo(nil),
		"higher floor":    stateFrom(100, 1000).Learn(101, nil, 5).AppendTo(nil),
	}
	for name, b := range invalid {
		if _, err := ParseChange(b); err == nil {
			t.Errorf("%s: ParseChange succeeded", name)
		}
	}
}

func TestLearnedKeysExpireWithTheOldestOnes(t *testing.T) {
	const hour = 60 * minute
	s := stateFrom(100, 128)
	s.AddKeys(10*minute, 2, 110)
	s.AddKeys(30*minute, 5, 120)
	before := s.Clone()
	encoded := before.AppendTo(nil)

	s.Apply(s.Learn(90, rowsAt(91), 40*minute))
	s.Apply(s.Learn(50, rowsAt(50), 40*minute)) // it fits the span of the step before
	if s.Floor() != 50 || s.Held() != 9 || s.spans() != 3 || s.HeldFrom(100) != 7 {
		t.Fatalf("state = %v in %d spans, want 9 keys from offset 50 in 3", s, s.spans())
	}
	if !bytes.Equal(before.AppendTo(nil), encoded) {
		t.Error("learning has changed a clone")
	}

	s, err := ParseState(s.AppendTo(nil))
	if err != nil {
		t.Fatal(err)
	}
	if s.Expire(10*minute + hour); s.Floor() != 50 || s.FloorExpired(10*minute+hour) {
		t.Errorf("at the end of the window: state = %v, want all keys", s)
	}
	if s.Expire(11*minute + hour); s.Floor() != 110 || s.Held() != 5 || !s.FloorExpired(11*minute+hour) {
		t.Errorf("after the window: state = %v, want 5 keys from offset 110 and an expired floor", s)
	}
}

// After accept-loss, a log may be replayed from a state that has a later key floor.
func TestLearnedKeysThatDoNotReachTheFloorAreVoid(t *testing.T) {
	s := stateFrom(101, 1000)
	if s.Apply(stateFrom(100, 1000).Learn(90, rowsAt(95), 0)); s.Floor() != 101 || s.Held() != 0 {
		t.Errorf("state = %v, want no keys from offset 101", s)
	}
}
