package docgen

import (
	"go/types"
	"reflect"
	"regexp"
	"strings"
)

// Field describes a field of a JSON object.
type Field struct {
	Name     string
	Type     string  // such as "array of number" or "string or null"
	Optional bool    // the object may lack the field
	Meaning  string  // from the Go field's comment
	Fields   []Field // of the field's object, or of the objects in its array
}

// Fields returns the JSON fields of a struct, or of the structs that a pointer or slice holds.
func (s *Source) Fields(t types.Type) []Field {
	if holder, ok := t.Underlying().(interface{ Elem() types.Type }); ok {
		return s.Fields(holder.Elem())
	}
	object, ok := t.Underlying().(*types.Struct)
	if !ok {
		return nil
	}
	var fields []Field
	for i := range object.NumFields() {
		v := object.Field(i)
		name, options, _ := strings.Cut(reflect.StructTag(object.Tag(i)).Get("json"), ",")
		_, pointer := v.Type().(*types.Pointer)
		if v.Embedded() {
			for _, f := range s.Fields(v.Type()) {
				f.Optional = f.Optional || pointer
				fields = append(fields, f)
			}
		} else if name != "" && name != "-" {
			f := Field{name, jsonType(v.Type()), options != "", meaning(v.Name(), s.comments[v.Pos()]), s.Fields(v.Type())}
			// Only the comment tells whether a slice or map can be nil.
			if pointer && !f.Optional || f.Type != "bytes" && saysNull.MatchString(f.Meaning) {
				f.Type += " or null"
			}
			fields = append(fields, f)
		}
	}
	return fields
}

var saysNull = regexp.MustCompile(`\b(or|is) null\b`)

func jsonType(t types.Type) string {
	switch t.String() {
	case "time.Time":
		return "time"
	case internal + "kafka/recordjson.Bytes":
		return "bytes"
	case internal + "kafka/recordjson.Text":
		return "any"
	}
	switch t := t.Underlying().(type) {
	case *types.Pointer:
		return jsonType(t.Elem())
	case *types.Slice:
		return "array of " + jsonType(t.Elem())
	case *types.Map:
		return "map of " + jsonType(t.Elem())
	case *types.Struct:
		return "object"
	case *types.Basic:
		switch {
		case t.Info()&types.IsNumeric != 0:
			return "number"
		case t.Info()&types.IsBoolean != 0:
			return "boolean"
		}
		return "string" // also the enums of kmsg, which Source does not load
	}
	return "any"
}

// meaning turns the comment "Lag is the total lag" of the field Lag into "The total lag.".
func meaning(name, comment string) string {
	text := strings.Join(strings.Fields(comment), " ")
	text = strings.Replace(text, name+" means that ", "true if ", 1)
	return Sentence(regexp.MustCompile(`^`+name+` (is |are |holds )?`).ReplaceAllString(text, ""))
}

// Sentence returns text with a capital letter and a period, unless it is empty.
func Sentence(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + strings.TrimSuffix(text[1:], ".") + "."
}
