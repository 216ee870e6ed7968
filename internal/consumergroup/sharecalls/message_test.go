package sharecalls

import (
	"bytes"
	"encoding/hex"
	"errors"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

func ask(q request) []byte {
	return protocol.Append(nil, leadercall.Message[request, reply]{ID: 9, Request: q})
}

func respond(r reply, err error) []byte {
	return protocol.Append(nil, leadercall.Message[request, reply]{ID: 9, IsReply: true, Reply: r, Err: err})
}

// examples has a message of each kind, with the bytes that docs/design/formats.md describes.
func examples() map[string][]byte {
	const (
		id       = " 0000000000000009 "
		to       = "02000000000000000000000000000000 00000000 00000001 67 "
		from     = "01000000000000000000000000000000 00000003 "
		position = "07000000000000000000000000000000 0000000000000005 "
	)
	p := share.Position{ID: aState, Start: 5}
	progress := reply{position: p, lag: 1, locked: 2, deadLetters: 3, logStart: 4, highWatermark: 8, gaps: gaps.List{{First: 6, Next: 7}}}

	return map[string][]byte{
		"01" + id + to + from + "00000000000000000000000000000000 0000000000000005": ask(request{
			op: opJoin, to: offsets, group: "g", from: payments(3), position: share.Position{Start: 5},
		}),
		"02" + id + to + from + position: ask(request{op: opReport, to: offsets, group: "g", from: payments(3), position: p}),
		"03" + id + to:                   ask(request{op: opProgress, to: offsets, group: "g"}),
		"00" + id + "00" + position + "0000000000000001 0000000000000002 0000000000000003 0000000000000004" +
			"0000000000000008 00000001 0000000000000006 0000000000000007": respond(progress, nil),
		"00" + id + "01 00000001 78": respond(reply{}, errors.New("x")),

		"04" + id + to + from + position: ask(request{op: opPark, to: offsets, group: "g", from: payments(3), position: p}),
		"06" + id + to:                   ask(request{op: opExport, to: offsets, group: "g"}),
		"07" + id + to:                   ask(request{op: opDefaults, to: offsets, group: "g"}),
		"08" + id + to + "0000000000000005 00000002 01": ask(request{
			op: opHolds, to: offsets, group: "g", holds: share.HoldsQuery{From: 5, Limit: 2, RecordKeys: true},
		}),
		"09" + id + to + "07000000000000000000000000000000 01 00000001 0000000000000005 00000002": ask(request{
			op: opResolve, to: offsets, group: "g", resolution: share.Resolution{ID: aState, Skip: true, Heads: []share.Head{{Offset: 5, Retries: 2}}},
		}),
		"05" + id + "02000000000000000000000000000000 00000000 00000002": ask(request{op: opList, to: offsets, leader: 2}),
	}
}

// extensions has a reply with each extension, by the bytes that it adds to an empty reply.
func extensions() map[string]reply {
	reader := share.Reader{Group: "g", Topic: paymentsID, Partitions: []share.ReadPartition{{Index: 3, Position: share.Position{ID: aState, Start: 5}}}}
	holds := share.HoldsPage{
		Holds:      share.Holds{ID: aState, Keys: []share.Hold{{Head: share.Head{Offset: 5, Retries: 2}, Attempts: 3, Waiting: 4}}},
		RecordKeys: [][]byte{[]byte("k")},
	}
	return map[string]reply{
		"06 0000000000000001 0000000000000002 05": {flow: flow{held: 1, blocked: 2, stop: share.Undecodable}},
		"07 07000000000000000000000000000000 00 00000001 0000000000000005 00000002 0003 0000000000000004" +
			"00000001 01 00000001 6b": {holds: holds},
		"08 00000002 01 02": {resolved: []share.Resolved{share.Applied, share.AwaitsDeadLetter}},

		"01":                  {parked: true},
		"05":                  {defaults: settings.CurrentShareDefaults},
		"02 0000000000000004": {delayed: 4},
		"03 0000000000000006 00000001 00000001 67 01000000000000000000000000000000 00000001" +
			"00000003 07000000000000000000000000000000 0000000000000005": {listing: share.Listing{Readers: []share.Reader{reader}, Unlisted: 6}},
	}
}

func TestExtensionLayout(t *testing.T) {
	empty := respond(reply{}, nil)
	for want, r := range extensions() {
		message := respond(r, nil)
		if got := hex.EncodeToString(message[len(empty):]); got != strings.ReplaceAll(want, " ", "") || !bytes.Equal(recode(message), message) {
			t.Errorf("extension = %s, decoded as %x, want %s", got, recode(message), want)
		}
		for n := len(empty) + 1; n < len(message); n++ {
			if recode(message[:n]) != nil {
				t.Errorf("accepted %d bytes of %s", n-len(empty), want)
			}
		}
		if r.answers(request{op: opReport}) != r.parked || r.parked && r.answers(request{op: opProgress}) {
			t.Errorf("a reply with the extension %s fits the wrong request", want)
		}
	}
}

func TestDeliveriesFollowTheExtension(t *testing.T) {
	for _, r := range []reply{{}, {delayed: 4}} {
		without := respond(r, nil)
		r.position.Deliveries = "d"
		message := respond(r, nil)

		if got := hex.EncodeToString(message[len(without):]); got != "040000000164" || !bytes.Equal(recode(message), message) {
			t.Errorf("deliveries = %s, decoded as %x", got, recode(message))
		}
		if !r.answers(request{op: opExport}) || r.answers(request{op: opProgress}) {
			t.Error("a reply with deliveries must fit an export, and no request for progress")
		}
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

func TestInvalidMessagesAreRejected(t *testing.T) {
	for name, message := range map[string][]byte{
		"negative proposal":     ask(request{op: opJoin, position: share.Position{Start: -1}}),
		"negative start offset": respond(reply{position: share.Position{ID: aState, Start: -1}}, nil),
		"negative lag":          respond(reply{lag: -1}, nil),
		"too many gaps":         respond(reply{gaps: make(gaps.List, gaps.Max+1)}, nil),
	} {
		if recode(message) != nil {
			t.Errorf("accepted a message with a %s", name)
		}
	}

	if progress := (reply{highWatermark: 1}); progress.answers(request{op: opJoin}) || !progress.answers(request{op: opProgress}) {
		t.Error("a reply with a high watermark must fit only a request for progress")
	}
}

// Only one sequence of bytes is accepted for each message.
func FuzzDecode(f *testing.F) {
	for _, message := range examples() {
		f.Add(message)
	}
	for _, r := range extensions() {
		f.Add(respond(r, nil))
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		if again := recode(message); again != nil && !bytes.Equal(again, message) {
			t.Errorf("%x was accepted as %x", message, again)
		}
	})
}

func TestLargestReplyFitsANotification(t *testing.T) {
	position := share.Position{ID: aState, Deliveries: share.Deliveries(strings.Repeat("x", share.DeliveriesBytesMax))}
	message := respond(reply{position: position, gaps: make(gaps.List, gaps.Max), delayed: 1}, nil)
	if size := len(leadercall.Route{}.AppendTo(message)); size > transport.BulkBytesMax {
		t.Errorf("the reply has %d bytes, and the transport carries only %d", size, transport.BulkBytesMax)
	}
}
