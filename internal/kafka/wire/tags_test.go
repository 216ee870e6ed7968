package wire

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func responseWith(producers int, windows []byte) *kmsg.DescribeProducersResponseTopicPartition {
	p := kmsg.NewDescribeProducersResponseTopicPartition()
	p.ActiveProducers = make([]kmsg.DescribeProducersResponseTopicPartitionActiveProducer, producers)
	SetProducerWindows(&p, windows)
	return &p
}

func TestProducerWindows(t *testing.T) {
	want := []ProducerWindow{
		{Idle: 90 * time.Second, Batches: []WindowBatch{{0, 4, 7}, {5, 5, 1 << 40}}},
		{Batches: []WindowBatch{{2147483647, 0, 0}}},
	}
	var b []byte
	for i := range want {
		b = want[i].AppendTo(b)
	}
	if got, err := ProducerWindows(responseWith(2, b)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
	for n := range len(b) {
		if _, err := ProducerWindows(responseWith(2, b[:n])); err == nil {
			t.Errorf("accepted %d of %d bytes", n, len(b))
		}
	}
	for _, producers := range []int{0, 1, 3} {
		if _, err := ProducerWindows(responseWith(producers, b)); err == nil {
			t.Errorf("accepted 2 windows for %d producers", producers)
		}
	}
	none := kmsg.NewDescribeProducersResponseTopicPartition()
	if got, err := ProducerWindows(&none); got != nil || err != nil {
		t.Errorf("without the tag: got %+v, %v; want nil, nil", got, err)
	}
}

func FuzzProducerWindows(f *testing.F) {
	w := ProducerWindow{Idle: time.Second, Batches: []WindowBatch{{1, 2, 3}}}
	f.Add(w.AppendTo(nil), byte(1))
	f.Fuzz(func(t *testing.T, b []byte, producers byte) {
		windows, err := ProducerWindows(responseWith(int(producers), b))
		if err != nil {
			return
		}
		var again []byte
		for i := range windows {
			again = windows[i].AppendTo(again)
		}
		if len(windows) != int(producers) || !bytes.Equal(again, b) {
			t.Errorf("%x of %d producers is read as %+v", b, producers, windows)
		}
	})
}

func TestProduceRequestCarriesKeySourceAmongOtherTags(t *testing.T) {
	for _, want := range []*KeySource{nil, {}, {By: "key", Unmixed: true}, {By: "header", Header: "a\x00b"}, {By: "header", Header: "id", IgnoreCase: true}} {
		req := kmsg.NewPtrProduceRequest()
		req.Version = 13
		req.UnknownTags.Set(keySourceTag-1, []byte("before"))
		req.UnknownTags.Set(keySourceTag+1, []byte("after"))
		if want != nil {
			RequireKeySource(req, *want)
		}
		body := req.AppendTo(nil)
		got, err := ParseProduce(13, body)
		if err != nil || (got.KeySource == nil) != (want == nil) || want != nil && *got.KeySource != *want {
			t.Errorf("KeySource = %v and error %v, want %v", got.KeySource, err, want)
		}
		for size := range len(body) {
			if _, err := ParseProduce(13, body[:size]); err == nil {
				t.Errorf("%v: the first %d of %d bytes are accepted", want, size, len(body))
			}
		}
	}
}
