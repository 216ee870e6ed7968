package schemaregistry

import (
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

var payment = fakeregistry.Payment{ID: "p-1", Customer: 9007199254740993, Note: "<b>\"é\"\n\x1b"}

// newDecoder returns a decoder that reaches a new fake registry without a network.
func newDecoder(t testing.TB) (*Decoder, *fakeregistry.Registry) {
	registry := fakeregistry.New()
	d, err := New(Config{URL: "http://registry.invalid", Transport: registry})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Close)
	return d, registry
}

func TestDecodesEachFormat(t *testing.T) {
	d, _ := newDecoder(t)
	for format, data := range map[string][]byte{FormatAvro: payment.Avro(), FormatProtobuf: payment.Protobuf(), FormatJSON: payment.JSON()} {
		got, err := d.Decode(t.Context(), data)
		if err != nil {
			t.Fatalf("%s: %v", format, err)
		}
		if got.Format != format || got.SchemaID != int32(data[4]) || string(got.JSON) != payment.Decoded() {
			t.Errorf("%s: got %s %d %s, want %s", format, got.Format, got.SchemaID, got.JSON, payment.Decoded())
		}
	}
}
