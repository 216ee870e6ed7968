package wire

import (
	"bytes"
	"math"
	"reflect"
)

// layout lists the fields of a struct in wire order. In flexible versions, tagged fields follow.
// Request layouts drive Measure, and response layouts drive AppendRejection.
type layout []field

// field is one field of a layout, or several adjacent ones of fixed size.
type field struct {
	kind     fieldKind
	role     role
	min, max int16  // the versions that have the field
	size     int    // kindFixed: bytes on the wire; kindArray: bytes of a decoded element
	element  layout // kindArray, kindOptional
	untagged bool   // kindArray: the elements are strings or numbers, not structs
	inner    bool   // kindArray: see innerRows
	// In a response, a field without a role is a constant, encoded as classic or compact (KIP-482).
	classic, compact []byte
}

type fieldKind uint8

const (
	kindFixed    fieldKind = iota
	kindString             // nullable or not
	kindBytes              // aliases the body when decoded
	kindArray              // nullable or not
	kindOptional           // a nullable struct
)

// role links a field of a request to the field of the response that repeats it. A struct has at
// most one field of each role in a version that is rejected entry by entry.
type role uint8

const (
	roleNone role = iota
	roleName
	roleTopicID
	roleIndex
	roleResourceType
	roleEntries
	roleCode    // only in responses
	roleMessage // likewise
	roles
)

// Fields of both requests and responses. In a response they repeat the request's value.
var (
	name         = field{kind: kindString, role: roleName}.from(0)
	topicID      = field{size: 16, role: roleTopicID}.from(0)
	index        = field{size: 4, role: roleIndex}.from(0)
	resourceType = field{size: 1, role: roleResourceType}.from(0)
	entityType   = field{kind: kindString, role: roleResourceType}.from(0)
)

// Fields of requests.
var (
	text = field{kind: kindString}.from(0)
	blob = field{kind: kindBytes}.from(0)
)

// Fields of responses.
var (
	errorCode    = field{role: roleCode}.from(0)
	throttle     = zeros(4)
	errorMessage = field{role: roleMessage}.from(0)
	nullText     = constant([]byte{0xff, 0xff}, []byte{0})
	emptyText    = constant([]byte{0, 0}, []byte{1})
	emptyArray   = constant([]byte{0, 0, 0, 0}, []byte{1}) // or empty bytes
	noOperations = constant([]byte{0x80, 0, 0, 0}, []byte{0x80, 0, 0, 0})
)

func (f field) from(version int16) field { return f.in(version, math.MaxInt16) }
func (f field) upTo(version int16) field { return f.in(0, version) }

func (f field) in(first, last int16) field {
	f.min, f.max = first, last
	return f
}

func (f *field) presentIn(version int16) bool { return f.min <= version && version <= f.max }

// fixed is size bytes of numbers in a request.
func fixed(size int) field { return field{size: size}.from(0) }

// optional is a nullable struct in a request.
func optional(element ...field) field { return field{kind: kindOptional, element: element}.from(0) }

// details is an array in a request whose elements count as Size.Details and decode to T.
func details[T any](element ...field) field {
	t := reflect.TypeFor[T]()
	return field{kind: kindArray, size: int(t.Size()), element: element, untagged: t.Kind() != reflect.Struct}.from(0)
}

// entries is like details for elements that count as Size.Entries.
func entries[T any](element ...field) field {
	f := details[T](element...)
	f.role = roleEntries
	return f
}

// rows is an array in a response with one element for each of the request's entries.
func rows(element ...field) field {
	return field{kind: kindArray, role: roleEntries, element: element}.from(0)
}

// innerRows is like rows, with one element for each entry of each of the request's entries.
func innerRows(element ...field) field {
	f := rows(element...)
	f.inner = true
	return f
}

func constant(classic, compact []byte) field {
	return field{classic: classic, compact: compact}.from(0)
}

// zeros is size bytes of numbers in a response that are all 0.
func zeros(size int) field { return constant(make([]byte, size), make([]byte, size)) }

// unknown is size bytes of numbers in a response that are all -1.
func unknown(size int) field {
	b := bytes.Repeat([]byte{0xff}, size)
	return constant(b, b)
}
