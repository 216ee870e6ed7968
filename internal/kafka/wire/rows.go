package wire

import "github.com/twmb/franz-go/pkg/kmsg"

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
