package schemaregistry

import (
	"math"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// declaredDefault returns the text of a field's [default = ...], or nil. A parsed text has it as an
// option, and a compiled file as a string, in which bytes are escaped as in C.
func declaredDefault(field *descriptorpb.FieldDescriptorProto) *string {
	if field.DefaultValue != nil && field.GetType() == descriptorpb.FieldDescriptorProto_TYPE_BYTES {
		return unescapeC(field.GetDefaultValue())
	}
	for _, o := range field.Options.GetUninterpretedOption() {
		if len(o.Name) != 1 || o.Name[0].GetNamePart() != "default" || o.Name[0].GetIsExtension() {
			continue
		}
		switch {
		case o.IdentifierValue != nil:
			return o.IdentifierValue
		case o.PositiveIntValue != nil:
			return new(strconv.FormatUint(o.GetPositiveIntValue(), 10))
		case o.NegativeIntValue != nil:
			return new(strconv.FormatInt(o.GetNegativeIntValue(), 10))
		case o.DoubleValue != nil:
			return new(strconv.FormatFloat(o.GetDoubleValue(), 'g', -1, 64))
		}
		return new(string(o.StringValue))
	}
	return field.DefaultValue
}

// unescapeC returns nil for an invalid escape.
func unescapeC(text string) *string {
	var plain []byte
	for text != "" {
		if text[0] != '\\' {
			plain, text = append(plain, text[0]), text[1:]
			continue
		}
		quote := byte('"')
		if strings.HasPrefix(text, `\'`) {
			quote = '\''
		}
		r, _, rest, err := strconv.UnquoteChar(text, quote)
		if err != nil {
			return nil
		}
		plain, text = append(plain, byte(r)), rest
	}
	return new(string(plain))
}

// encodeDefault returns a default as it would be on the wire, or nil if it does not fit the field.
func encodeDefault(f *protoField, text string) []byte {
	switch f.kind {
	case 0, protoreflect.MessageKind:
		return nil
	case protoreflect.StringKind, protoreflect.BytesKind:
		return []byte(text)
	}

	bits, ok := defaultBits(f, text)
	switch wireType := wireTypeOf(f.kind); {
	case !ok:
		return nil
	case wireType == protowire.Fixed32Type:
		return protowire.AppendFixed32(nil, uint32(bits))
	case wireType == protowire.Fixed64Type:
		return protowire.AppendFixed64(nil, bits)
	}
	return protowire.AppendVarint(nil, bits)
}

func defaultBits(f *protoField, text string) (bits uint64, ok bool) {
	switch f.kind {
	case protoreflect.BoolKind:
		return protowire.EncodeBool(text == "true"), text == "true" || text == "false"
	case protoreflect.FloatKind:
		n, err := strconv.ParseFloat(text, 32)
		return uint64(math.Float32bits(float32(n))), err == nil
	case protoreflect.DoubleKind:
		n, err := strconv.ParseFloat(text, 64)
		return math.Float64bits(n), err == nil
	case protoreflect.Sint32Kind, protoreflect.Sint64Kind:
		n, err := strconv.ParseInt(text, 10, 64)
		return protowire.EncodeZigZag(n), err == nil
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		n, err := strconv.ParseUint(text, 10, 64)
		return n, err == nil
	}
	if f.enum != nil {
		n, ok := f.enum.numbers[text]
		return uint64(n), ok
	}
	n, err := strconv.ParseInt(text, 10, 64)
	return uint64(n), err == nil
}
