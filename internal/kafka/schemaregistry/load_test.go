package schemaregistry

import (
	"errors"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

func referring(schemaType, text string, references ...fakeregistry.Reference) fakeregistry.Schema {
	return fakeregistry.Schema{Type: schemaType, Text: text, References: references}
}

func TestIDIsResolvedInTheContextOfItsSubject(t *testing.T) {
	d, registry := newDecoder(t)
	registry.Import("parcels-value", 7, fakeregistry.Schema{Text: `"int"`})
	registry.Import(":.eu:refunds-value", 7, fakeregistry.Schema{Text: `"boolean"`})
	registry.Import(":.us:refunds-key", 7, fakeregistry.Schema{Text: `"string"`})
	data := fakeregistry.Frame(7, []byte{0})

	for range 2 { // the second time from the cache
		checkData(t, "default context", d, NewRecord("parcels", nil, data, nil).Value, "0")
		checkData(t, "context of the value", d, NewRecord("refunds", nil, data, nil).Value, "false")
		checkData(t, "context of the key", d, NewRecord("refunds", data, nil, nil).Key, `""`)
		checkData(t, "topic without a subject", d, NewRecord("copy", nil, data, nil).Value, "0")
	}
}

func TestReferencesAreResolvedInTheContextOfTheirParent(t *testing.T) {
	d, registry := newDecoder(t)
	enum := func(symbol string) fakeregistry.Schema {
		return fakeregistry.Schema{Text: `{"type":"enum","name":"E","symbols":["` + symbol + `"]}`}
	}
	registry.Register("e", enum("DEFAULT"))
	registry.Register(":.eu:e", enum("EU"))
	registry.Register(":.eu:e", enum("EU2"))
	registry.Register(":.us:e", enum("US"))
	registry.Register(":.us:r", referring("", record("R", `"E"`), fakeregistry.Reference{Name: "E", Subject: "e", Version: 1}))

	for want, ref := range map[string]fakeregistry.Reference{
		`"EU"`:       {Name: "E", Subject: "e", Version: 1},
		`"EU2"`:      {Name: "E", Subject: "e", Version: -1},
		`"US"`:       {Name: "E", Subject: ":.us:e", Version: 1},
		`{"a":"US"}`: {Name: "R", Subject: ":.us:r", Version: 1},
	} {
		id := registry.Register(":.eu:t-value", referring("", `"`+ref.Name+`"`, ref))
		checkDecode(t, ref.Subject, d, fakeregistry.Frame(id, []byte{0}), want)
	}
}

func TestProtobufReferences(t *testing.T) {
	d, registry := newDecoder(t)
	registry.Register("a", referring("PROTOBUF", `syntax = "proto3"; message A { int32 old = 1; }`))
	registry.Register("a", referring("PROTOBUF", `syntax = "proto3"; message A { int32 new = 1; }`))
	v1 := fakeregistry.Reference{Name: "a.proto", Subject: "a", Version: 1}
	v2 := fakeregistry.Reference{Name: "a.proto", Subject: "a", Version: 2}

	id := registry.Register("s", referring("PROTOBUF", proto3("A a = 1;", "a.proto"), v2, v1))
	checkDecode(t, "two versions of a file", d, fakeregistry.Frame(id, []byte(first+delimited(1))), `{"a":{"new":0}}`)

	id = registry.Register("s", referring("PROTOBUF", `syntax = "proto3"; import public "a.proto";`, v1))
	checkDecode(t, "only a public import", d, fakeregistry.Frame(id, []byte(first)), `{"old":0}`)
}

func TestLoadVersion(t *testing.T) {
	d, registry := newDecoder(t)
	registry.Register(":.eu:r", fakeregistry.Schema{Text: record("R", `"int"`)})
	oldID := registry.Register(":.eu:t-value", referring("", `["R"]`, fakeregistry.Reference{Name: "R", Subject: "r", Version: 1}))

	v, err := d.loader.loadVersion(t.Context(), "t-value", latestVersion)
	if err != nil || v.id != oldID || v.version != 1 || v.avro == nil || len(v.sources) != 2 || v.sources[0].name != "R" {
		t.Errorf("the only version: got %+v, %v", v, err)
	}

	newID := registry.Register(":.eu:t-value", referring("PROTOBUF", proto3("")))
	if v, err = d.loader.loadVersion(t.Context(), "t-value", latestVersion); err != nil || v.id != newID || v.version != 2 || v.protobuf == nil {
		t.Errorf("a new latest version: got %+v, %v", v, err)
	}
	if v, err = d.loader.loadVersion(t.Context(), "t-value", 1); err != nil || v.id != oldID || v.format != FormatAvro {
		t.Errorf("the first version: got %+v, %v", v, err)
	}

	for subject, version := range map[string]int32{"t-value": 3, "missing": latestVersion} {
		if _, err := d.loader.loadVersion(t.Context(), subject, version); !errors.Is(err, ErrUnknownSchema) {
			t.Errorf("version %d of %s: got the error %v, want ErrUnknownSchema", version, subject, err)
		}
	}
}
