package keyrules

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func testSecret() Secret { return Secret{0xab, 0xcd, 0xef} }

func testSettings() Settings {
	return Settings{By: ByHeader, Header: "id", Window: time.Hour, WindowMin: 15 * time.Minute, KeysMax: 1000}
}

// stateWith returns a state whose settings come from revision 10.
func stateWith(settings Settings) *State {
	s := NewState()
	c, _ := s.Reconfigure(settings, 10, 0, testSecret)
	s.Apply(c)
	return s
}

// payment returns a record with the idempotency key id, or with none if id is empty.
func payment(id, value string) kmsg.Record {
	r := kmsg.Record{Key: []byte("account"), Value: []byte(value)}
	if id != "" {
		r.Headers = []kmsg.Header{{Key: "id", Value: []byte(id)}}
	}
	return r
}

// encode returns an uncompressed batch of producer 7 from sequence 20.
func encode(t testing.TB, records ...kmsg.Record) ([]byte, batch.Header) {
	t.Helper()
	kb := kmsg.RecordBatch{
		Magic: 2, LastOffsetDelta: int32(len(records) - 1), NumRecords: int32(len(records)),
		FirstTimestamp: 1000, ProducerID: 7, FirstSequence: 20,
	}
	var body []byte
	for i, r := range records {
		r.OffsetDelta = int32(i)
		body = r.AppendTo(body[:0]) // with a length of 0, in one byte
		kb.Records = append(binary.AppendVarint(kb.Records, int64(len(body)-1)), body[1:]...)
		kb.MaxTimestamp = max(kb.MaxTimestamp, kb.FirstTimestamp+r.TimestampDelta64)
	}
	b := kb.AppendTo(nil)
	return b, batch.SetCodec(b, 0)
}

func extract(t testing.TB, s *Scheme, records ...kmsg.Record) *Keys {
	t.Helper()
	b, h := encode(t, records...)
	k, err := s.Extract(b[batch.HeaderSize:], h)
	must(t, err)
	return &k
}
