package bench

import (
	"os"
	"reflect"
	"strings"
	"testing"
)

func TestDocumentListsNestedJSONFields(t *testing.T) {
	document, err := os.ReadFile("../../../docs/bench.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, object := range []any{Stream{}, Latency{}, Point{}, Usage{}, Failures{}} {
		for field := range reflect.TypeOf(object).Fields() {
			if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); !strings.Contains(string(document), "`"+name+"`") {
				t.Errorf("docs/bench.md does not list field %s of %T", name, object)
			}
		}
	}
}
