package record

import (
	"bytes"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Append produces the same bytes as kmsg, and the resulting batch passes validation.
func TestAppend(t *testing.T) {
	long := bytes.Repeat([]byte("x"), 300)
	plain, b := []kmsg.Record(nil), make([]byte, batch.HeaderSize)
	for i := range 200 {
		r := [][2][]byte{{nil, long}, {long, nil}, {{}, {}}, {[]byte("key"), []byte("value")}}[i%4]
		plain = append(plain, kmsg.Record{OffsetDelta: int32(i), Key: r[0], Value: r[1]})
		b = Append(b, int32(i), r[0], r[1])
	}
	if want := encode(plain...); !bytes.Equal(b[batch.HeaderSize:], want) {
		t.Fatalf("got %x\nwant %x", b[batch.HeaderSize:], want)
	}
	made := batch.PutHeader(b, int32(len(plain)), 1700)
	h, fault := batch.CheckProduce(b)
	if fault != batch.FaultNone || h != made || h.MaxTimestamp != 1700 || h.ProducerID != -1 {
		t.Fatalf("%v: %+v", fault, h)
	}
	if times, err := Check(b[batch.HeaderSize:], h); err != nil || times != (Summary{1700, 1700, true}) {
		t.Fatalf("%+v, %v", times, err)
	}
}
