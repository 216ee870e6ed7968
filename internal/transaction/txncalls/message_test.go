package txncalls

import (
	"bytes"
	"encoding/hex"
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// examples has a message of each kind, with the bytes that docs/design/formats.md describes.
func examples() map[string][]byte {
	const id, to = " 0000000000000009 ", "01000000000000000000000000000000 00000002 "
	p := payments(2)
	return map[string][]byte{
		"01" + id + to + "0000000000000007 0003" + to + "01 00000007 62696c6c696e67": request{kind: kindJoin, to: p, join: aJoin}.encode(9),
		"02" + id + to + "0000000000000007 fffffffffffffffb 01 00000004":             request{kind: kindMarker, to: p, marker: aMarker}.encode(9),
		"03" + id + to + "00000001 0000000000000005":                                 request{kind: kindOutcomes, to: p, numbers: []txn.Number{5}}.encode(9),
		"04" + id + to:                      request{kind: kindPause, to: p}.encode(9),
		"05" + id + to + "0000000000000006": request{kind: kindResume, to: p, token: 6}.encode(9),
		"00" + id + "00 0000000000000005 00000003 0000000000000006 00000002 0104": reply{
			ref: txn.Ref{Number: 5, Coordinator: 3}, token: 6, outcomes: []txn.Outcome{txn.Ongoing, txn.Unknown},
		}.encode(9),
		"00" + id + "03 00000001 78": reply{err: &remoteError{txn.ErrFenced, "x"}}.encode(9),
	}
}

// recode decodes a message and encodes it again. It returns nil if the message is malformed.
func recode(message []byte) (again []byte) {
	d := decoder{Reader: kbin.Reader{Src: message}}
	if k, id := d.header(); k == kindReply {
		again = d.reply().encode(id)
	} else {
		again = d.request(k).encode(id)
	}
	if !d.complete() {
		return nil
	}
	return again
}

func TestMessageLayout(t *testing.T) {
	for want, message := range examples() {
		if got := hex.EncodeToString(message); got != strings.ReplaceAll(want, " ", "") || !bytes.Equal(recode(message), message) {
			t.Errorf("message = %s, decoded as %x, want %s", got, recode(message), want)
		}
		for n := range message {
			if recode(message[:n]) != nil {
				t.Errorf("accepted the first %d bytes of %s", n, want)
			}
		}
		if recode(append(message, 0)) != nil {
			t.Errorf("accepted a byte after %s", want)
		}
	}
	if recode(reply{err: errors.New(strings.Repeat("x", 10*errorBytesMax))}.encode(9)) == nil {
		t.Error("a long error makes its reply malformed")
	}
}

// Only one sequence of bytes is accepted for each message.
func FuzzDecode(f *testing.F) {
	for _, message := range examples() {
		f.Add(message)
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		if again := recode(message); again != nil && !bytes.Equal(again, message) {
			t.Errorf("%x was accepted as %x", message, again)
		}
	})
}
