package schemaregistry

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"strings"

	"github.com/twmb/avro"
)

// schemaDepthMax limits the brackets of a schema. A level of an Avro value takes up to four.
const schemaDepthMax = 4 * depthMax

// avroChildKeys are the attributes of a type or a field that contain other types or fields.
var avroChildKeys = []string{"type", "fields", "items", "values"}

// avroType is an Avro type whose names are resolved, so it may contain itself.
type avroType struct {
	kind, logical          string
	name                   string // the full name of a record, an enum or a fixed
	size, precision, scale int
	// names are a record's fields or an enum's symbols.
	names []string
	// children are a record's fields, a union's branches, or the elements of an array or a map.
	children []*avroType
	// defaults has the default of each field of a record as JSON, or "" for none.
	defaults []string
}

func parseAvro(sources []source) (*schema, error) {
	// The sources become the fields of one record, which is parsed once. Parsing each on its own
	// would repeat the work for its references.
	var fields []any
	defined := make(map[string]bool)
	for i, s := range sources {
		if depth, _ := measure([]byte(s.text)); depth > schemaDepthMax {
			return nil, errTooDeep
		}
		var tree any
		if err := json.Unmarshal([]byte(s.text), new(json.RawMessage)); err != nil {
			return nil, err
		}
		exact := json.NewDecoder(strings.NewReader(s.text))
		exact.UseNumber() // a default may not fit a float64
		if err := exact.Decode(&tree); err != nil {
			return nil, err
		}
		tree, err := simplifyAvro(tree, "", defined)
		if err != nil {
			return nil, err
		}
		fields = append(fields, map[string]any{"name": fmt.Sprint("source", i), "type": tree})
	}
	text, err := json.Marshal(map[string]any{"type": "record", "name": "_oncemq_sources", "fields": fields})
	if err != nil {
		return nil, err
	}
	parsed, err := avro.Parse(string(text), avro.WithLaxNames(func(string) error { return nil }))
	if err != nil {
		return nil, err
	}
	root := linkAvro(parsed.Root()).children[len(sources)-1]
	return &schema{format: FormatAvro, decode: root.decode, avro: root, memoryBytes: 10 * len(text)}, nil
}

// defaultProperty carries the text of a default past the parser, which would validate it.
const defaultProperty = "oncemq.default"

// simplifyAvro keeps the attributes of a type or field that this package needs. Registries accept
// schemas that a strict parser rejects for the others, most often for an invalid default. A type
// that is defined again, as by two references, becomes its name.
func simplifyAvro(tree any, namespace string, defined map[string]bool) (_ any, err error) {
	switch node := tree.(type) {
	case []any:
		for i := 0; i < len(node) && err == nil; i++ {
			node[i], err = simplifyAvro(node[i], namespace, defined)
		}
	case map[string]any:
		if kind := node["type"]; kind == "record" || kind == "error" || kind == "enum" || kind == "fixed" {
			name, _ := node["name"].(string)
			if own, ok := node["namespace"].(string); ok {
				namespace = own
			}
			if name = fullAvroName(name, namespace); len(name) > nameBytesMax {
				return nil, errNameTooLong
			} else if defined[name] {
				return name, nil
			}
			defined[name] = true
			namespace = avroNamespace(name)
		}
		keys := []string{"name", "namespace", "symbols", "size"}
		if hasValidLogicalType(node) {
			keys = append(keys, "logicalType")
			if node["logicalType"] == "decimal" {
				keys = append(keys, "precision", "scale")
			}
		}
		kept := make(map[string]any)
		if value, ok := node["default"]; ok {
			text, _ := json.Marshal(value) // it came from JSON
			kept[defaultProperty] = string(text)
		}
		for _, key := range keys {
			if n, ok := numberOf(node[key]); ok {
				kept[key] = n // 2.0 is written as 2
			} else if node[key] != nil {
				kept[key] = node[key]
			}
		}
		for _, key := range avroChildKeys {
			if value := node[key]; value != nil && err == nil {
				kept[key], err = simplifyAvro(value, namespace, defined)
			}
		}
		return kept, err
	}
	return tree, err
}

// hasValidLogicalType reports whether a type has a known logical type that fits it. Avro's
// specification says to ignore any other.
func hasValidLogicalType(node map[string]any) bool {
	kind, _ := node["type"].(string)
	size, _ := numberOf(node["size"])
	switch logical, _ := node["logicalType"].(string); logical {
	case "date", "time-millis":
		return kind == "int"
	case "time-micros", "timestamp-millis", "timestamp-micros", "timestamp-nanos",
		"local-timestamp-millis", "local-timestamp-micros", "local-timestamp-nanos":
		return kind == "long"
	case "uuid":
		return kind == "string" || kind == "fixed" && size == 16
	case "duration":
		return kind == "fixed" && size == 12
	case "big-decimal":
		return kind == "bytes"
	case "decimal":
		return kind == "bytes" && isValidDecimal(node, math.MaxInt32) ||
			kind == "fixed" && isValidDecimal(node, (8*size-1)*math.Log10(2))
	}
	return false
}

func isValidDecimal(node map[string]any, precisionMax float64) bool {
	precision, _ := numberOf(node["precision"])
	scale, isNumber := numberOf(node["scale"])
	whole := precision == math.Trunc(precision) && scale == math.Trunc(scale)
	return whole && (isNumber || node["scale"] == nil) && scale >= 0 && max(scale, 1) <= precision && precision <= precisionMax
}

func numberOf(value any) (float64, bool) {
	if n, ok := value.(float64); ok {
		return n, true
	}
	text, _ := value.(json.Number)
	n, err := text.Float64()
	return n, err == nil
}

func fullAvroName(name, namespace string) string {
	if namespace == "" || strings.Contains(name, ".") {
		return name
	}
	return namespace + "." + name
}

func avroNamespace(fullName string) string {
	return fullName[:max(strings.LastIndexByte(fullName, '.'), 0)]
}

// linkAvro converts a valid schema, in which a name may be used before its definition.
func linkAvro(root *avro.SchemaNode) *avroType {
	names := make(map[string]*avroType)
	var uses []func()
	var convert func(n *avro.SchemaNode, namespace string) *avroType
	convert = func(n *avro.SchemaNode, namespace string) *avroType {
		t := &avroType{kind: n.Type, logical: n.LogicalType, size: n.Size, precision: n.Precision, scale: n.Scale}
		switch n.Type {
		case "null", "boolean", "int", "long", "float", "double", "bytes", "string":
		case "array":
			t.children = []*avroType{convert(n.Items, namespace)}
		case "map":
			t.children = []*avroType{convert(n.Values, namespace)}
		case "union":
			for i := range n.Branches {
				t.children = append(t.children, convert(&n.Branches[i], namespace))
			}
		case "enum", "fixed":
			t.name, t.names = fullAvroName(n.Name, n.Namespace), n.Symbols
			names[t.name] = t
		case "record", "error":
			t.name = fullAvroName(n.Name, n.Namespace)
			names[t.name] = t
			for i := range n.Fields {
				t.names = append(t.names, n.Fields[i].Name)
				t.children = append(t.children, convert(&n.Fields[i].Type, avroNamespace(t.name)))
				defaultText, _ := n.Fields[i].Props[defaultProperty].(string)
				t.defaults = append(t.defaults, defaultText)
			}
		default:
			uses = append(uses, func() {
				if target := cmp.Or(names[fullAvroName(n.Type, namespace)], names[n.Type]); target != nil {
					*t = *target
				}
			})
		}
		return t
	}
	t := convert(root, "")
	for _, resolve := range uses {
		resolve()
	}
	return t
}
