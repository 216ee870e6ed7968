package wire

import (
	"encoding/binary"
	"math"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// messageBytesMax limits an error message in a response. A non-compact string has a 16-bit length.
const messageBytesMax = 4096

// appendArrayLength appends the length of a non-null array.
func appendArrayLength(dst []byte, n int, flexible bool) []byte {
	if flexible {
		return kbin.AppendUvarint(dst, uint32(n)+1)
	}
	return binary.BigEndian.AppendUint32(dst, uint32(n))
}

// appendString appends a non-null string. A string too long for a 16-bit length can only come from
// a flexible request, so truncation here means a caller's bug.
func appendString(dst []byte, s string, flexible bool) []byte {
	if flexible {
		dst = kbin.AppendUvarint(dst, uint32(len(s))+1)
	} else {
		s = s[:min(len(s), math.MaxInt16)]
		dst = binary.BigEndian.AppendUint16(dst, uint16(len(s)))
	}
	return append(dst, s...)
}

// appendMessage appends an error message, or null if it is empty.
func appendMessage(dst []byte, s string, flexible bool) []byte {
	if s == "" {
		if flexible {
			return append(dst, 0)
		}
		return append(dst, 0xff, 0xff)
	}
	return appendString(dst, s[:min(len(s), messageBytesMax)], flexible)
}

// appendNoTags ends a flexible struct that has no tagged fields.
func appendNoTags(dst []byte, flexible bool) []byte {
	if flexible {
		return append(dst, 0)
	}
	return dst
}

// AppendRows appends the body of response as if its array *rows had n elements, although only one
// exists at a time. set(i) must store element i in (*rows)[0]. The array must be a field of the
// response itself in the response's version. Like kmsg, AppendRows returns nil if a string is above
// StringBytesMax.
func AppendRows[Row any](dst []byte, response kmsg.Response, rows *[]Row, n int, set func(i int)) []byte {
	*rows = []Row{}
	empty := response.AppendTo(nil)
	if empty == nil {
		return nil
	}
	*rows = make([]Row, 1)
	one := response.AppendTo(nil)
	// The two encodings first differ in the last byte of the array's length.
	start := 0
	for empty[start] == one[start] {
		start++
	}
	start++
	flexible := response.IsFlexible()
	head, tail := empty[:start-len(appendArrayLength(nil, 0, flexible))], empty[start:]
	dst = appendArrayLength(append(dst, head...), n, flexible)
	for i := range n {
		set(i)
		if one = response.AppendTo(one[:0]); one == nil {
			return nil
		}
		dst = append(dst, one[start:len(one)-len(tail)]...)
	}
	return append(dst, tail...)
}
