package txncalls

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

func ask(q request) []byte {
	return protocol.Append(nil, leadercall.Message[request, reply]{ID: 9, Request: q})
}

func answer(r reply, err error) []byte {
	return protocol.Append(nil, leadercall.Message[request, reply]{ID: 9, IsReply: true, Reply: r, Err: err})
}

// shortError replaces the text of an error.
type shortError struct{ reason error }

func (shortError) Error() string   { return "x" }
func (e shortError) Unwrap() error { return e.reason }

// examples has a message of each kind, with the bytes that docs/design/formats.md describes.
func examples() map[string][]byte {
	const id, to = " 0000000000000009 ", "01000000000000000000000000000000 00000002 "
	p := payments(2)
	return map[string][]byte{
		"01" + id + to + "0000000000000007 0003" + to + "01 00000007 62696c6c696e67": ask(request{op: opJoin, to: p, join: aJoin}),
		"02" + id + to + "0000000000000007 fffffffffffffffb 01 00000004":             ask(request{op: opMarker, to: p, marker: aMarker}),
		"03" + id + to + "00000001 0000000000000005":                                 ask(request{op: opOutcomes, to: p, numbers: []txn.Number{5}}),
		"04" + id + to:                      ask(request{op: opPause, to: p}),
		"05" + id + to + "0000000000000006": ask(request{op: opResume, to: p, token: 6}),
		"00" + id + "00 0000000000000005 00000003 0000000000000006 00000002 0104": answer(reply{
			ref: txn.Ref{Number: 5, Coordinator: 3}, token: 6, outcomes: []txn.Outcome{txn.Ongoing, txn.Unknown},
		}, nil),
		"00" + id + "03 00000001 78": answer(reply{}, shortError{txn.ErrFenced}),
	}
}

// recode decodes a message and encodes it again. It returns nil if the message is malformed.
func recode(message []byte) []byte {
	m, err := protocol.Decode(message)
	if err != nil {
		return nil
	}
	return protocol.Append(nil, m)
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
}

func TestReplyAnswersOnlyItsOperation(t *testing.T) {
	requests := []request{{op: opJoin}, {op: opMarker}, {op: opOutcomes, numbers: []txn.Number{5}}, {op: opPause}}
	replies := []reply{{ref: txn.Ref{Number: 1}}, {}, {outcomes: []txn.Outcome{txn.Ongoing}}, {token: 1}}

	for i, q := range requests {
		for j, r := range replies {
			if got := protocol.Answers(r, q); got != (i == j) {
				t.Errorf("Answers(%+v, operation %d) = %t", r, q.op, got)
			}
		}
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
