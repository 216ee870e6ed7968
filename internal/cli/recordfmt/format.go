package recordfmt

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// Format is an output format for records.
type Format struct {
	json  bool
	parts []part
}

// part is a field of the record if verb is set, and literal bytes otherwise.
type part struct {
	verb    byte
	literal []byte
}

// verbs are the letters that may follow %. All but D are as in kcat.
const verbs = "tpokKsSRThD"

// Values returns a format that prints each value and the delimiter, preceded by the key and the
// separator unless separator is nil.
func Values(separator, delimiter []byte) *Format {
	f := new(Format)
	if separator != nil {
		f.parts = append(f.parts, part{verb: 'k'}, part{literal: separator})
	}
	f.parts = append(f.parts, part{verb: 's'}, part{literal: delimiter})
	return f
}

// JSON returns a format that prints one JSON object per line.
func JSON() *Format { return &Format{json: true} }

// ParseFormat parses a format string with verbs and escapes. Its errors are usage errors.
func ParseFormat(text string) (*Format, error) {
	f := new(Format)
	var literal []byte
	end := func() {
		if len(literal) > 0 {
			f.parts = append(f.parts, part{literal: literal})
			literal = nil
		}
	}
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			b, length, err := parseEscape(text[i:])
			if err != nil {
				return nil, err
			}
			literal = append(literal, b)
			i += length - 1
		case c != '%':
			literal = append(literal, c)
		case i+1 == len(text):
			return nil, errors.New("trailing %: write %% for a percent sign")
		case text[i+1] == '%':
			literal = append(literal, '%')
			i++
		case strings.IndexByte(verbs, text[i+1]) >= 0:
			end()
			f.parts = append(f.parts, part{verb: text[i+1]})
			i++
		default:
			r, _ := utf8.DecodeRuneInString(text[i+1:])
			return nil, fmt.Errorf("unknown verb %%%c: must be one of %%t %%p %%o %%k %%s %%T %%h %%K %%S %%R %%D %%%%", r)
		}
	}
	end()
	if !slices.ContainsFunc(f.parts, func(p part) bool { return p.verb != 0 }) {
		return nil, fmt.Errorf("%q has no record fields: use %%s for the value, %%k for the key, or --json for all fields", text)
	}
	return f, nil
}

// HasDeliveryCount reports whether the format has %D.
func (f *Format) HasDeliveryCount() bool {
	return slices.ContainsFunc(f.parts, func(p part) bool { return p.verb == 'D' })
}

// AppendDecoded appends the formatted record to dst. Its decoded key and value may each be nil. JSON
// has them beside the stored bytes. Other formats print them instead, unless decoding has failed.
func (f *Format) AppendDecoded(dst []byte, r *kgo.Record, key, value *recordjson.Decoded) []byte {
	return f.AppendDelivered(dst, r, 0, key, value)
}

// AppendDelivered is AppendDecoded for a record that a share group has delivered count times.
func (f *Format) AppendDelivered(dst []byte, r *kgo.Record, count share.DeliveryCount, key, value *recordjson.Decoded) []byte {
	if f.json {
		line := jsonLine(r)
		line.DeliveryCount = int16(count)
		line.DecodedKey, line.DecodedValue = key, value
		return line.Append(dst)
	}
	if key != nil || value != nil {
		shown := *r
		shown.Key, shown.Value = decodedOr(key, r.Key), decodedOr(value, r.Value)
		r = &shown
	}
	for i := range f.parts {
		dst = f.parts[i].append(dst, r, count)
	}
	return dst
}

func decodedOr(decoded *recordjson.Decoded, stored []byte) []byte {
	if decoded == nil || decoded.JSON == nil {
		return stored
	}
	return decoded.JSON
}

func (p *part) append(dst []byte, r *kgo.Record, count share.DeliveryCount) []byte {
	switch p.verb {
	case 0:
		return append(dst, p.literal...)
	case 't':
		return append(dst, r.Topic...)
	case 'p':
		return strconv.AppendInt(dst, int64(r.Partition), 10)
	case 'o':
		return strconv.AppendInt(dst, r.Offset, 10)
	case 'k':
		return append(dst, r.Key...)
	case 'K':
		return strconv.AppendInt(dst, length(r.Key), 10)
	case 's':
		return append(dst, r.Value...)
	case 'S':
		return strconv.AppendInt(dst, length(r.Value), 10)
	case 'R':
		return binary.BigEndian.AppendUint32(dst, uint32(int32(length(r.Value))))
	case 'T':
		return strconv.AppendInt(dst, r.Timestamp.UnixMilli(), 10)
	case 'D':
		return strconv.AppendInt(dst, int64(count), 10)
	default: // 'h'
		for i, h := range r.Headers {
			if i > 0 {
				dst = append(dst, ',')
			}
			dst = append(append(append(dst, h.Key...), '='), h.Value...)
		}
		return dst
	}
}

// length returns len(b), or -1 for null.
func length(b []byte) int64 {
	if b == nil {
		return -1
	}
	return int64(len(b))
}

func jsonLine(r *kgo.Record) recordjson.Line {
	line := recordjson.Line{
		Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Key: r.Key, Payload: r.Value,
		TimestampType: recordjson.TimestampType(r.Attrs.TimestampType() == 1), Timestamp: r.Timestamp.UnixMilli(),
		Headers: make([]recordjson.Bytes, 0, 2*len(r.Headers)),
	}
	for _, h := range r.Headers {
		line.Headers = append(line.Headers, recordjson.Bytes(h.Key), h.Value)
	}
	return line
}
