package schemaregistry

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

var errInvalidIndexes = errors.New("invalid message indexes")

// protobufSchema is a .proto file with the types that it may use.
type protobufSchema struct {
	files protoregistry.Files
	// messages are those of the file that message indexes refer to.
	messages protoreflect.MessageDescriptors
	// implicit has the entry types of maps, unless the schema spells them out.
	implicit map[protoreflect.FullName]bool
}

// find returns the message with a full name, or nil. A well-known type needs no import, because an
// Any may hold one.
func (s *protobufSchema) find(name string) protoreflect.MessageDescriptor {
	if len(name) > nameBytesMax {
		return nil
	}

	found, err := s.files.FindDescriptorByName(protoreflect.FullName(name))
	if err != nil && strings.HasPrefix(name, wellKnownPrefix) {
		found, _ = protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	}
	message, _ := found.(protoreflect.MessageDescriptor)
	return message
}

// resolve returns the message that a name has in the package of the file, which must have a message.
func (s *protobufSchema) resolve(name string) (protoreflect.MessageDescriptor, error) {
	for scope := s.messages.Get(0).FullName(); scope != ""; {
		scope = scope.Parent()
		if m := s.find(string(scope.Append(protoreflect.Name(strings.TrimPrefix(name, "."))))); m != nil {
			return m, nil
		}
	}

	var names []string
	for i := range s.messages.Len() {
		names = append(names, string(s.messages.Get(i).Name()))
	}
	return nil, fmt.Errorf("message %.100q is not in the file, which has %.300s", name, strings.Join(names, ", "))
}

// cutIndexes reads the message indexes, which are the path to the payload's type in the file. An
// empty path stands for the first message.
func (s *protobufSchema) cutIndexes(data []byte) (message protoreflect.MessageDescriptor, rest []byte, _ error) {
	count, size := binary.Varint(data)
	if size <= 0 || count < 0 {
		return nil, nil, errInvalidIndexes
	}

	data, candidates := data[size:], s.messages
	for range max(count, 1) {
		var index int64
		if count > 0 {
			if index, size = binary.Varint(data); size <= 0 {
				return nil, nil, errInvalidIndexes
			}
			data = data[size:]
		}
		if index < 0 || index >= int64(candidates.Len()) {
			return nil, nil, fmt.Errorf("message index %d is not in the schema", index)
		}
		message = s.messageAt(candidates, int(index))
		candidates = message.Messages()
	}
	return message, data, nil
}

// messageAt returns a message by its index. Confluent's Java serializer counts the messages in the
// schema's text. Others also count the implicit entry types of maps, which is assumed if the index
// has no other meaning.
func (s *protobufSchema) messageAt(messages protoreflect.MessageDescriptors, index int) protoreflect.MessageDescriptor {
	left := index
	for i := range messages.Len() {
		if m := messages.Get(i); !s.implicit[m.FullName()] {
			if left == 0 {
				return m
			}
			left--
		}
	}
	return messages.Get(index)
}

// appendIndexes finds a message of the schema's own file by its name, or the first for an empty
// name. It appends the indexes that cutIndexes reads.
func (s *protobufSchema) appendIndexes(dst []byte, name string) (protoreflect.MessageDescriptor, []byte, error) {
	all := s.list(s.messages, nil)
	if len(all) == 0 {
		return nil, nil, errors.New("the schema has no message")
	}

	found := all[:1]
	if name != "" {
		found = slices.DeleteFunc(all, func(m indexedMessage) bool { return !strings.HasSuffix("."+string(m.FullName()), "."+name) })
	}
	if i := slices.IndexFunc(found, func(m indexedMessage) bool { return string(m.FullName()) == name }); i >= 0 {
		found = found[i : i+1]
	}
	switch {
	case len(found) == 0:
		return nil, nil, fmt.Errorf("the schema has no message %.200q", name)
	case len(found) > 1:
		return nil, nil, fmt.Errorf("several messages have the name %.200q: give a full name, such as %s", name, found[0].FullName())
	}

	path := found[0].path
	if len(path) == 1 && path[0] == 0 {
		path = nil
	}
	dst = binary.AppendVarint(dst, int64(len(path)))
	for _, index := range path {
		dst = binary.AppendVarint(dst, index)
	}
	return found[0].MessageDescriptor, dst, nil
}

// indexedMessage is a message with its index at each level of the file.
type indexedMessage struct {
	protoreflect.MessageDescriptor
	path []int64
}

// list returns the messages that a file declares, each before those within it.
func (s *protobufSchema) list(messages protoreflect.MessageDescriptors, parent []int64) (all []indexedMessage) {
	index := int64(0)
	for i := range messages.Len() {
		if m := messages.Get(i); !s.implicit[m.FullName()] {
			path := append(slices.Clip(parent), index)
			all = append(append(all, indexedMessage{m, path}), s.list(m.Messages(), path)...)
			index++
		}
	}
	return all
}

// isMap reports whether f is a map. It also recognizes a map tags that a registry has printed as a
// list of TagsEntry, as it does if the serializer has registered a compiled schema.
func isMap(f protoreflect.FieldDescriptor) bool {
	entry := f.Message()
	if !f.IsList() || entry == nil || entry.Parent() != f.Parent() || entry.Fields().Len() != 2 {
		return f.IsMap()
	}

	key, value := entry.Fields().Get(0), entry.Fields().Get(1)
	return key.Name() == "key" && key.Number() == 1 && key.Message() == nil && key.Enum() == nil && !key.IsList() &&
		value.Name() == "value" && value.Number() == 2 &&
		strings.EqualFold(string(entry.Name()), strings.ReplaceAll(string(f.Name()), "_", "")+"Entry")
}
