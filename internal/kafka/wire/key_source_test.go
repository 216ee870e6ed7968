package wire

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestProduceRequestCarriesKeySourceAmongOtherTags(t *testing.T) {
	for _, want := range []*KeySource{nil, {}, {"key", ""}, {"header", "a\x00b"}} {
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
