package schemaregistry

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/types/descriptorpb"
)

// protoFeatures are the choices that a syntax or an edition makes for a field, and that the options
// of its file and its own can change.
type protoFeatures struct {
	presence bool // an absent field differs from its default
	required bool
	packed   bool // applies to lists of numbers
	group    bool // a message has an end tag instead of a length
	closed   bool // an enum has only its declared values
}

func fileFeatures(file *descriptorpb.FileDescriptorProto) protoFeatures {
	proto2 := file.GetSyntax() == "" || file.GetSyntax() == "proto2"
	return protoFeatures{presence: file.GetSyntax() != "proto3", packed: !proto2, closed: proto2}.with(file.Options)
}

// ofField returns the features of a field in a file that has f.
func (f protoFeatures) ofField(field *descriptorpb.FieldDescriptorProto) protoFeatures {
	f = f.with(field.Options)
	f.presence = f.presence || field.OneofIndex != nil
	f.required = f.required || field.GetLabel() == descriptorpb.FieldDescriptorProto_LABEL_REQUIRED
	f.group = f.group || field.GetType() == descriptorpb.FieldDescriptorProto_TYPE_GROUP
	if field.Options != nil && field.Options.Packed != nil {
		f.packed = *field.Options.Packed
	}
	return f
}

// protoOptions are the options of a file, an enum or a field. Those of a text are uninterpreted.
type protoOptions interface {
	GetFeatures() *descriptorpb.FeatureSet
	GetUninterpretedOption() []*descriptorpb.UninterpretedOption
}

// with applies options. No two features have a value of the same name.
func (f protoFeatures) with(options protoOptions) protoFeatures {
	set := options.GetFeatures()
	choices := []string{
		set.GetFieldPresence().String(), set.GetRepeatedFieldEncoding().String(),
		set.GetMessageEncoding().String(), set.GetEnumType().String(),
	}
	for _, o := range options.GetUninterpretedOption() {
		switch {
		case len(o.Name) == 2 && o.Name[0].GetNamePart() == "features":
			choices = append(choices, o.GetIdentifierValue())
		case len(o.Name) == 1 && o.Name[0].GetNamePart() == "features": // { name: VALUE ... }
			choices = append(choices, strings.Fields(o.GetAggregateValue())...)
		case len(o.Name) == 1 && o.Name[0].GetNamePart() == "packed":
			f.packed = o.GetIdentifierValue() == "true"
		}
	}

	for _, choice := range choices {
		switch choice {
		case "IMPLICIT", "EXPLICIT", "LEGACY_REQUIRED":
			f.presence, f.required = choice != "IMPLICIT", choice == "LEGACY_REQUIRED"
		case "PACKED", "EXPANDED":
			f.packed = choice == "PACKED"
		case "DELIMITED", "LENGTH_PREFIXED":
			f.group = choice == "DELIMITED"
		case "CLOSED", "OPEN":
			f.closed = choice == "CLOSED"
		}
	}
	return f
}

// jsonName returns the name of a field in Protobuf's own JSON, by default in lower camel case.
func jsonName(field *descriptorpb.FieldDescriptorProto) string {
	for _, o := range field.Options.GetUninterpretedOption() {
		if len(o.Name) == 1 && o.Name[0].GetNamePart() == "json_name" {
			return string(o.StringValue)
		}
	}

	words := strings.Split(field.GetName(), "_")
	for i, word := range words[1:] {
		first := min(len(word), 1)
		words[i+1] = strings.ToUpper(word[:first]) + word[first:]
	}
	return cmp.Or(field.GetJsonName(), strings.Join(words, ""))
}
