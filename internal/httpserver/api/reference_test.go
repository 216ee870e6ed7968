package api_test

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/oncemq/oncemq/internal/testutil/docgen"
)

// The reference is generated from openapi.yaml. Other tests compare that file with the router, and
// with every response that they get.
func TestReferenceHTTP(t *testing.T) {
	c, err := loadContract()
	must(t, err)
	var routes, schemas strings.Builder
	for _, route := range slices.Sorted(maps.Keys(c.doc.Paths.Map())) {
		item := c.doc.Paths.Value(route)
		for _, method := range slices.Sorted(maps.Keys(item.Operations())) {
			fmt.Fprintf(&routes, "### %s %s\n\n%s\n", method, route, describeOperation(item, item.GetOperation(method)))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.doc.Components.Schemas)) {
		s := c.doc.Components.Schemas[name].Value
		if !hasSection(s) {
			continue
		}
		fmt.Fprintf(&schemas, "### %s\n\n", name)
		if s.Description != "" {
			schemas.WriteString(wrap("", s.Description) + "\n")
		}
		if len(s.Properties) > 0 {
			schemas.WriteString(describeFields(s, "") + "\n")
		}
	}
	const page = "../../../docs/reference/http.md"
	docgen.Check(t, page, "routes", routes.String())
	docgen.Check(t, page, "schemas", schemas.String())
}

// hasSection reports whether a named schema is linked to. The others are spelled out at each use.
func hasSection(s *openapi3.Schema) bool { return len(s.Properties) > 0 || s.Description != "" }

func describeOperation(item *openapi3.PathItem, op *openapi3.Operation) string {
	text := wrap("", op.Summary+". "+op.Description) + "\n"
	for _, ref := range slices.Concat(item.Parameters, op.Parameters) {
		switch p := ref.Value; p.In {
		case openapi3.ParameterInQuery:
			text += wrap("- ", fmt.Sprintf("`?%s`: %s. %s", p.Name, typeName(p.Schema), p.Description))
		case openapi3.ParameterInHeader:
			text += wrap("- ", fmt.Sprintf("Header `%s`: %s", p.Name, p.Description))
		}
	}
	if op.RequestBody != nil {
		text += "- Body: " + contentName(op.RequestBody.Value.Content) + "\n"
	}
	for _, status := range slices.Sorted(maps.Keys(op.Responses.Map())) {
		switch r := op.Responses.Value(status).Value; {
		case status == "default":
		case len(r.Content) == 0:
			text += fmt.Sprintf("- Status %s: %s\n", status, *r.Description)
		default:
			text += fmt.Sprintf("- Status %s: %s\n", status, contentName(r.Content))
		}
	}
	return text
}

func contentName(content openapi3.Content) string {
	if media := content["application/json"]; media != nil {
		return typeName(media.Schema)
	}
	return "`" + strings.Join(slices.Sorted(maps.Keys(content)), "`, `") + "`"
}

// describeFields lists the required fields in their order and then the others. Neighbors with the
// same type and description share an item.
func describeFields(s *openapi3.Schema, indent string) (text string) {
	optional := slices.DeleteFunc(slices.Sorted(maps.Keys(s.Properties)), func(name string) bool { return slices.Contains(s.Required, name) })
	for names := slices.Concat(s.Required, optional); len(names) > 0; {
		field, n := describeField(s, names[0], indent), 1
		for n < len(names) && describeField(s, names[n], indent) == field {
			n++
		}
		text += wrap(indent+"- ", "`"+strings.Join(names[:n], "`, `")+"`: "+field.text) + field.nested
		names = names[n:]
	}
	return text
}

type fieldDescription struct{ text, nested string }

func describeField(parent *openapi3.Schema, name, indent string) (f fieldDescription) {
	ref := parent.Properties[name]
	f.text = typeName(ref)
	if !slices.Contains(parent.Required, name) {
		f.text += ", optional"
	}
	if ref.Ref == "" && ref.Value.Description != "" {
		f.text += ". " + ref.Value.Description
	}
	if ref.Value.Items != nil {
		ref = ref.Value.Items
	}
	if ref.Ref == "" {
		f.nested = describeFields(ref.Value, indent+"  ")
	}
	return f
}

func typeName(ref *openapi3.SchemaRef) (name string) {
	s := ref.Value
	switch {
	case ref.Ref != "" && hasSection(s):
		return fmt.Sprintf("[%s](#%s)", path.Base(ref.Ref), strings.ToLower(path.Base(ref.Ref)))
	case len(s.OneOf) > 0 && !slices.ContainsFunc(s.OneOf, func(r *openapi3.SchemaRef) bool { return r.Value.Type.Is("object") }):
		var names []string
		for _, one := range s.OneOf {
			names = append(names, typeName(one))
		}
		name = strings.Join(names, " or ")
	case s.Type == nil:
		return "any JSON value"
	case s.Items != nil:
		name = "array of " + typeName(s.Items)
	case s.AdditionalProperties.Schema != nil:
		name = "map of " + typeName(s.AdditionalProperties.Schema)
	case len(s.Enum) > 0:
		var values []string
		for _, value := range s.Enum {
			values = append(values, fmt.Sprintf("`%v`", value))
		}
		name = "one of " + strings.Join(values, ", ")
	default:
		name = s.Type.Slice()[0]
	}
	if s.Min != nil && s.Max != nil {
		name += fmt.Sprintf(" from %v to %v", *s.Min, *s.Max)
	}
	if s.Nullable {
		name = "nullable " + name
	}
	if s.Default != nil {
		name += fmt.Sprintf(", default %v", s.Default)
	}
	return name
}

// wrap fills lines of 100 columns. The first starts with prefix, and the others are indented as far.
func wrap(prefix, text string) (lines string) {
	words := strings.Fields(text)
	line := prefix + words[0]
	for _, word := range words[1:] {
		if len(line)+1+len(word) > 100 {
			lines, line = lines+line+"\n", strings.Repeat(" ", len(prefix))+word
		} else {
			line += " " + word
		}
	}
	return lines + line + "\n"
}
