package recordclient

import (
	"iter"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// Values of dedup.by.
const (
	ByNone   = "none"
	ByHeader = "header"
	ByKey    = "key"
)

// KeyInHeaders returns the value of the header that counts for dedup.by=header, or nil. It must
// agree with keyrules.Scheme.KeyOf.
func KeyInHeaders[Name string | []byte](headers iter.Seq2[Name, []byte], keys wire.KeySource) []byte {
	var exact, otherCase []byte
	for name, value := range headers {
		switch {
		case keys.By != ByHeader || len(name) != len(keys.Header):
		case string(name) == keys.Header:
			exact = value
		case keys.IgnoreCase && strings.EqualFold(string(name), keys.Header):
			otherCase = value
		}
	}

	if len(exact) == 0 && len(otherCase) > 0 {
		return otherCase
	}
	return exact
}

// Headers returns the headers of a franz-go record for KeyInHeaders.
func Headers(headers []kgo.RecordHeader) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for _, h := range headers {
			if !yield(h.Key, h.Value) {
				return
			}
		}
	}
}
