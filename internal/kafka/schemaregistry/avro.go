package schemaregistry

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"
)

const (
	timeOfDayLayout = "15:04:05.999999999"
	localTimeLayout = "2006-01-02T" + timeOfDayLayout

	day = 24 * time.Hour
)

// avroTimes has the text form of each logical type of an integer, and the unit that it counts.
var avroTimes = map[string]struct {
	layout string
	unit   time.Duration
}{
	"date":                   {time.DateOnly, day},
	"time-millis":            {timeOfDayLayout, time.Millisecond},
	"time-micros":            {timeOfDayLayout, time.Microsecond},
	"timestamp-millis":       {time.RFC3339Nano, time.Millisecond},
	"timestamp-micros":       {time.RFC3339Nano, time.Microsecond},
	"timestamp-nanos":        {time.RFC3339Nano, time.Nanosecond},
	"local-timestamp-millis": {localTimeLayout, time.Millisecond},
	"local-timestamp-micros": {localTimeLayout, time.Microsecond},
	"local-timestamp-nanos":  {localTimeLayout, time.Nanosecond},
}

// avroReader converts one Avro payload to JSON.
//
// Package avro builds the whole value before its size can be checked, and no limit on the payload
// bounds that: 3 KB of nested arrays of nulls take over 60 MiB, and nested empty records need no
// byte at all.
type avroReader struct {
	writer
	data []byte // the unread part
}

func (t *avroType) decode(payload []byte, l *limits) ([]byte, error) {
	if t.kind != "bytes" {
		return t.decodeStandard(payload, l)
	}
	r := avroReader{writer: newWriter(payload, l)}
	r.binary(t, payload) // Confluent's serializers omit the length if the whole schema is bytes
	return r.result()
}

// decodeStandard is decode for data that no serializer of a registry has written.
func (t *avroType) decodeStandard(payload []byte, l *limits) ([]byte, error) {
	r := avroReader{writer: newWriter(payload, l), data: payload}
	r.value(t)
	if len(r.data) > 0 {
		r.fail(fmt.Errorf("%d bytes follow the value", len(r.data)))
	}
	return r.result()
}

func (r *avroReader) long() int64 {
	n, size := binary.Varint(r.data)
	if size == 0 {
		r.fail(errTruncated)
	} else if size < 0 {
		r.fail(errors.New("an integer has more than 64 bits"))
	}
	r.data = r.data[max(size, 0):]
	return n
}

// take returns the next n bytes, or nil after an error.
func (r *avroReader) take(n int64) []byte {
	if n < 0 || n > int64(len(r.data)) {
		r.fail(errTruncated)
		return nil
	}
	taken := r.data[:n]
	r.data = r.data[n:]
	return taken
}

// index reads the position of a symbol or a branch, and reports whether it is below count.
func (r *avroReader) index(kind string, count int) (int64, bool) {
	i := r.long()
	if i < 0 || i >= int64(count) {
		r.fail(fmt.Errorf("%s index %d is out of range", kind, i))
	}
	return i, r.ok()
}

func (r *avroReader) value(t *avroType) {
	switch t.kind {
	case "null":
		r.raw("null")
	case "boolean":
		if b := r.take(1); b != nil && b[0] > 1 {
			r.fail(fmt.Errorf("invalid boolean %d", b[0]))
		} else if b != nil {
			r.bool(b[0] == 1)
		}
	case "int", "long":
		r.integer(t)
	case "float":
		if b := r.take(4); b != nil {
			r.float(float64(math.Float32frombits(binary.LittleEndian.Uint32(b))), 32)
		}
	case "double":
		if b := r.take(8); b != nil {
			r.float(math.Float64frombits(binary.LittleEndian.Uint64(b)), 64)
		}
	case "string":
		r.string(r.take(r.long()))
	case "bytes":
		r.binary(t, r.take(r.long()))
	case "fixed":
		r.binary(t, r.take(int64(t.size)))
	case "enum":
		if i, ok := r.index(t.kind, len(t.names)); ok {
			r.string([]byte(t.names[i]))
		}
	case "union": // cannot contain a union, so this recursion needs no limit of its own
		if i, ok := r.index(t.kind, len(t.children)); ok {
			r.value(t.children[i])
		}
	case "record", "error":
		r.open('{')
		for i := 0; i < len(t.names) && r.ok(); i++ {
			r.key(t.names[i])
			r.value(t.children[i])
		}
		r.close('}')
	case "array":
		r.blocks(t, '[', ']')
	case "map":
		r.blocks(t, '{', '}')
	default:
		r.fail(fmt.Errorf("type %.100q is not defined", t.kind))
	}
}

// blocks reads an array or a map.
func (r *avroReader) blocks(t *avroType, opening, closing byte) {
	r.open(opening)
	for count := r.long(); count != 0 && r.ok(); count = r.long() {
		if count < 0 {
			count = -count
			r.long() // the block's size
		}
		for left := uint64(count); left > 0 && r.ok(); left-- {
			r.next()
			if t.kind == "map" {
				r.string(r.take(r.long()))
				r.raw(":")
			}
			r.value(t.children[0])
		}
	}
	r.close(closing)
}

// integer reads an int or a long. A time that the calendar cannot show stays a number.
func (r *avroReader) integer(t *avroType) {
	n := r.long()
	if t.kind == "int" && n != int64(int32(n)) {
		r.fail(errors.New("an int has more than 32 bits"))
	}

	written := false
	switch form, isTime := avroTimes[t.logical]; {
	case !isTime:
	case form.unit == day:
		written = r.time(n*86400, 0, form.layout)
	case form.layout != timeOfDayLayout || n >= 0 && n < int64(day/form.unit):
		written = r.ticks(n, int64(time.Second/form.unit), form.layout)
	}
	if !written {
		r.int(n)
	}
}

// ticks is like time for n fractions of a second.
func (r *avroReader) ticks(n, perSecond int64, layout string) bool {
	seconds, rest := n/perSecond, n%perSecond
	if rest < 0 {
		seconds, rest = seconds-1, rest+perSecond
	}
	return r.time(seconds, rest*(1e9/perSecond), layout)
}

// binary writes the content of a bytes or a fixed.
func (r *avroReader) binary(t *avroType, b []byte) {
	switch {
	case t.logical == "decimal":
		r.decimal(b, int64(t.scale))
	case t.logical == "big-decimal":
		inner := avroReader{data: b}
		unscaled := inner.take(inner.long())
		scale := inner.long()
		r.fail(inner.err)
		r.decimal(unscaled, scale)
	case t.logical == "uuid" && len(b) == 16:
		r.raw(`"` + formatUUID(b) + `"`)
	case t.logical == "duration" && len(b) == 12:
		part := binary.LittleEndian.Uint32
		r.out = fmt.Appendf(r.out, `{"months":%d,"days":%d,"milliseconds":%d}`, part(b), part(b[4:]), part(b[8:]))
	default:
		r.bytes(b)
	}
}
