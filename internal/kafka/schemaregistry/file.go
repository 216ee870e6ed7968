package schemaregistry

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/panics"
)

// Prefix says whether the data for a File begins with the prefix of the wire format.
type Prefix string

// The values of Prefix.
const (
	// PrefixAuto accepts data with and without a prefix, unless it fits the schema in both ways.
	PrefixAuto Prefix = "auto"
	// PrefixConfluent requires a schema ID, in a prefix or a header. The ID is not looked up.
	PrefixConfluent Prefix = "confluent"
	// PrefixNone takes all of the data as the payload.
	PrefixNone Prefix = "none"
)

// ParsePrefix returns the Prefix with a name.
func ParsePrefix(name string) (Prefix, error) {
	if p := Prefix(name); p == PrefixAuto || p == PrefixConfluent || p == PrefixNone {
		return p, nil
	}
	return "", fmt.Errorf("invalid value %q: must be auto, confluent or none", name)
}

// Errors that a setting of FileConfig resolves.
var (
	ErrAmbiguousPrefix = errors.New("the data fits the schema both with and without a wire-format prefix")
	ErrNoMessage       = errors.New("the file has several messages, and the data does not say which one it is")
)

// File is a local schema, which decodes or encodes all keys or all values. It is immutable.
type File struct {
	// Warnings name the parts of the schema that are ignored.
	Warnings []string

	*schema
	prefix  Prefix
	message *protoType // the one that the user has chosen, or nil
}

// WithFiles returns a Decoder that uses the files that are not nil, and otherwise the registry,
// which may be nil too. Closing the result closes the registry.
func WithFiles(registry *Decoder, key, value *File, guard *panics.Guard) *Decoder {
	if key == nil && value == nil {
		return registry
	}
	d := registry.clone(guard)
	d.keyFile, d.valueFile = key, value
	return d
}

// fileFor returns the file that decodes data, or nil.
func (d *Decoder) fileFor(data Data) *File {
	switch {
	case d == nil || data.Bytes == nil:
		return nil
	case data.isKey:
		return d.keyFile
	}
	return d.valueFile
}

func (d *Decoder) decodeWithFile(file *File, data Data) (*Decoded, error) {
	f, bare := data.frame(), frame{payload: data.Bytes}
	if file.prefix == PrefixNone && (!f.inHeader || f.err != nil) || file.prefix == PrefixAuto && f.evidence == unframed {
		f = bare
	}
	decoded, err := d.decodeFrameWithFile(file, f)

	// A prefix is never valid Protobuf, but an Avro value may begin with any bytes.
	if file.prefix == PrefixAuto && file.avro != nil && f.evidence != unframed && !f.inHeader {
		switch other, otherErr := d.decodeFrameWithFile(file, bare); {
		case err == nil && otherErr == nil:
			decoded, err = nil, ErrAmbiguousPrefix
		case otherErr == nil:
			decoded, err = other, nil
		}
	}
	if err != nil {
		return nil, fmt.Errorf("cannot decode with the %s file: %w", file.format, err)
	}
	return decoded, nil
}

func (d *Decoder) decodeFrameWithFile(file *File, f frame) (*Decoded, error) {
	if file.prefix == PrefixConfluent && (f.evidence == unframed || f.err != nil) {
		return nil, errors.New("the data has no schema ID in Confluent's format")
	}
	return d.convert(f, file.format, func() ([]byte, error) {
		if file.avro != nil && f.evidence == unframed {
			return file.avro.decodeStandard(f.payload, d.limits)
		}
		if file.protobuf == nil {
			return file.decode(f.payload, d.limits)
		}
		message, payload, err := file.messageOf(f)
		if err != nil {
			return nil, err
		}
		return file.protobuf.decodeMessage(message, payload, d.limits)
	})
}

// defaultMessage returns the Protobuf message that the user has chosen, or the only one, or nil.
func (file *File) defaultMessage() *protoType {
	if file.message == nil && len(file.protobuf.messages) == 1 {
		return file.protobuf.messages[0]
	}
	return file.message
}

// messageOf returns the type of a Protobuf payload, and the payload without message indexes.
func (file *File) messageOf(f frame) (message *protoType, payload []byte, err error) {
	s := file.protobuf
	switch {
	case f.err != nil: // Apicurio's serializer may put the message's name before the payload
		return nil, nil, f.err
	case f.evidence == unframed && file.defaultMessage() == nil:
		return nil, nil, ErrNoMessage
	case f.evidence == unframed:
		return file.defaultMessage(), f.payload, nil
	case f.inHeader:
		message, _, err = s.cutIndexes(f.indexes)
		payload = f.payload
	default:
		message, payload, err = s.cutIndexes(f.payload)
	}

	if err == nil && file.message != nil && message != file.message {
		return nil, nil, fmt.Errorf("its message indexes name %.100s, not %.100s", message.name, file.message.name)
	}
	return message, payload, err
}
