//go:build integration

package harness

import (
	"encoding/hex"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/fakebroker"
)

func newTestHarness() *Harness {
	s := New()
	s.AddTopic(rawclient.Topic{Name: "t"}, 1)
	return s
}

func fetched(code int16, highWatermark int64, records []byte) kmsg.Response {
	return fakebroker.Fetched(0, code, highWatermark, records)
}

func TestConsumerDetectsViolations(t *testing.T) {
	payload := history.AppendPayload(nil, history.Value{Number: 1}, 40)
	changed := append([]byte(nil), payload...)
	changed[30]++
	good, bad := rawclient.Plain(payload).Bytes(), rawclient.Plain(changed).Bytes()
	tests := []struct {
		name      string
		polls     []kmsg.Response
		violation string
	}{
		{"no violation", []kmsg.Response{fetched(0, 0, nil), fetched(0, 1, good), fetched(0, 1, nil)}, ""},
		{"not ready", []kmsg.Response{fetched(CodeNotLeader, -1, nil)}, ""},
		{"error code not listed as retriable", []kmsg.Response{fetched(CodeStorage, -1, nil)}, "error code 56"},
		{"the high watermark falls", []kmsg.Response{fetched(0, 1, good), fetched(0, 0, nil)}, "fell from 1 to 0"},
		{"consumed records disappear", []kmsg.Response{fetched(0, 1, good), fetched(1, 0, nil)}, "error code 1"},
		{"above the high watermark", []kmsg.Response{fetched(0, 0, good)}, "above the high watermark"},
		{"corrupt payload", []kmsg.Response{fetched(0, 1, bad)}, "corrupt payload"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			s := newTestHarness()
			r := NewConsumer(s, CodeNotLeader)
			conn, _ := fakebroker.Client(t, test.polls...)
			for range test.polls {
				r.poll(conn, s.Partitions[0], &r.cursor[0])
			}
			fakebroker.WantError(t, s.Err(), test.violation)
		})
	}
}

func TestConsumerChecksLogStartOffset(t *testing.T) {
	for _, test := range []struct {
		name            string
		requested, kept int64
		polls           []kmsg.Response
		violation       string
	}{
		{"deleted before it was read", 5, 0, []kmsg.Response{fakebroker.Fetched(-1, 1, -1, nil), fakebroker.Listed(5), fakebroker.Listed(5), fakebroker.Fetched(5, 0, 5, nil)}, ""},
		{"more deleted than requested", 5, 0, []kmsg.Response{fakebroker.Fetched(-1, 1, -1, nil), fakebroker.Listed(6), fakebroker.Listed(6)}, "deletion was requested before 5"},
		{"no deletion requested", 0, 0, []kmsg.Response{fakebroker.Fetched(-1, 1, -1, nil)}, "error code 1"},
		{"deleted records reappear", 5, 5, []kmsg.Response{fakebroker.Fetched(4, 0, 5, nil)}, "log start offset is 4"},
		{"log start offset too high", 5, 5, []kmsg.Response{fakebroker.Fetched(6, 0, 6, nil)}, "log start offset is 6"},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newTestHarness()
			s.Partitions[0].RequestedStart.Store(test.requested)
			s.Partitions[0].ConfirmedStart.Store(test.kept)
			r := NewConsumer(s, CodeNotLeader, CodeStorage)
			conn, _ := fakebroker.Client(t, test.polls...)
			for r.poll(conn, s.Partitions[0], &r.cursor[0]) && r.cursor[0].highWatermark == 0 {
			}
			fakebroker.WantError(t, s.Err(), test.violation)
		})
	}
}

func TestParseValue(t *testing.T) {
	want := history.Value{Producer: 2, Number: 3}
	raw := history.AppendPayload(nil, want, 40)
	for _, record := range [][]byte{raw, []byte(hex.EncodeToString(raw))} {
		if got, err := ParseValue(record); got != want || err != nil {
			t.Errorf("ParseValue = %v, %v", got, err)
		}
	}
	if _, err := ParseValue([]byte("abcd")); err == nil {
		t.Error("ParseValue accepted garbage")
	}
}
