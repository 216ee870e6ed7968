package kafkatest

import (
	"bytes"
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Placeholder marks the strings of a request that Stretch replaces.
const Placeholder = "<stretched>"

// Stretch returns a request that is encoded like req, but with long for every string that is
// Placeholder. kmsg itself encodes no string above 32,767 bytes. In a version without compact
// strings, which cannot hold one, the placeholders stay.
func Stretch(req kmsg.Request, long string) kmsg.Request { return stretched{req, long} }

type stretched struct {
	kmsg.Request
	long string
}

// AppendTo implements kmsg.Request.
func (r stretched) AppendTo(dst []byte) []byte {
	compact := func(s string) []byte { return append(binary.AppendUvarint(nil, uint64(len(s))+1), s...) }
	return append(dst, bytes.ReplaceAll(r.Request.AppendTo(nil), compact(Placeholder), compact(r.long))...)
}
