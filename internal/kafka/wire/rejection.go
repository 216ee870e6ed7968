package wire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kbin"
)

// RejectionSize returns the size in bytes of the response body that AppendRejection appends. It
// returns false if there is no such response: the version has no field for the error, or it has one
// for each entry and body has no entries. A body that was not read is nil; any other must be
// well-formed according to Measure.
func (p Prefix) RejectionSize(body []byte, message string) (int, bool) {
	w := rejectionWriter{Prefix: p, message: message, dry: true}
	w.response(body)
	return w.size, w.codes > 0
}

// AppendRejection appends the body of a response that reports code for the whole request, or else
// for each of its entries. It does not decode the request, so it serves requests above the limits.
// message may be empty. Only the first entry gets it, so that a request cannot inflate the response.
func (p Prefix) AppendRejection(dst, body []byte, code int16, message string) []byte {
	w := rejectionWriter{Prefix: p, message: message, dst: dst}
	binary.BigEndian.PutUint16(w.code[:], uint16(code))
	w.response(body)
	return w.dst
}

// rejectionWriter encodes a response layout while it scans the request.
type rejectionWriter struct {
	Prefix
	code        [2]byte
	message     string // emptied once it is written
	dry         bool   // only count
	dst         []byte
	size, codes int
}

func (w *rejectionWriter) response(body []byte) {
	s, a := w.scanner(body), w.Key.api()
	w.row(&s, &field{element: a.request}, a.rejection)
}

func (w *rejectionWriter) write(b []byte) {
	w.size += len(b)
	if !w.dry {
		w.dst = append(w.dst, b...)
	}
}

func (w *rejectionWriter) writeMessage(flexible bool) {
	switch {
	case w.message == "" && flexible:
		w.write(nullText.compact)
	case w.message == "":
		w.write(nullText.classic)
	case flexible:
		w.write(kbin.AppendCompactString(nil, w.message))
	default:
		w.write(kbin.AppendString(nil, w.message))
	}
	w.message = ""
}

// element reads one element of a request's array. It returns the element's fields by role, and the
// layout of its own entries.
func (w *rejectionWriter) element(s *scanner, array *field) (encoded [roles][]byte, nested *field) {
	for i := range array.element {
		if f, start := &array.element[i], s.src; f.presentIn(w.Version) {
			s.field(f)
			encoded[f.role] = start[:len(start)-len(s.src)]
			if f.role == roleEntries {
				nested = f
			}
		}
	}
	if !array.untagged {
		s.tags()
	}
	return encoded, nested
}

// row reads one element of the request's array from s, and writes the response struct for it.
func (w *rejectionWriter) row(s *scanner, array *field, response layout) {
	encoded, nested := w.element(s, array)
	for i := range response {
		switch f := &response[i]; {
		case !f.presentIn(w.Version):
		case f.inner:
			w.innerRows(encoded[roleEntries], nested, f.element)
		case f.role == roleEntries:
			w.rows(encoded[roleEntries], nested, f.element)
		case f.role == roleCode:
			w.write(w.code[:])
			w.codes++
		case f.role == roleMessage:
			w.writeMessage(s.flexible)
		case f.role != roleNone:
			w.write(encoded[f.role])
		case s.flexible:
			w.write(f.compact)
		default:
			w.write(f.classic)
		}
	}
	if s.flexible {
		w.write([]byte{0}) // no tagged fields
	}
}

// rows writes a response array with one row for each element of the request's encoded array.
func (w *rejectionWriter) rows(encoded []byte, array *field, row layout) {
	s := w.scanner(encoded)
	n := s.elements()
	var length [binary.MaxVarintLen32]byte
	w.write(appendArrayLength(length[:0], n, s.flexible))
	for range n {
		w.row(&s, array, row)
	}
}

// innerRows writes one response array for the entries of all elements of the request's array.
func (w *rejectionWriter) innerRows(encoded []byte, array *field, row layout) {
	s, n := w.scanner(encoded), 0
	for range s.elements() {
		fields, _ := w.element(&s, array)
		inner := w.scanner(fields[roleEntries])
		n += inner.elements()
	}
	var length [binary.MaxVarintLen32]byte
	w.write(appendArrayLength(length[:0], n, s.flexible))
	s = w.scanner(encoded)
	for range s.elements() {
		fields, nested := w.element(&s, array)
		inner := w.scanner(fields[roleEntries])
		for range inner.elements() {
			w.row(&inner, nested, row)
		}
	}
}
